//! How works travel between a hub and an agent.

/// A value of `transport.driver`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Driver {
    #[default]
    Kube,
    Mqtt,
    Grpc,
}

impl Driver {
    /// All that connect two processes.
    pub(crate) const ALL: [Self; 3] = [Self::Kube, Self::Mqtt, Self::Grpc];

    /// Its name in the settings.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Kube => "kube",
            Self::Mqtt => "mqtt",
            Self::Grpc => "grpc",
        }
    }
}
