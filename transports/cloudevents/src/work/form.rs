//! The payload formats of work events.

use crate::DataType;

const GROUP: &str = "io.open-cluster-management.works";
const VERSION: &str = "v1alpha1";

/// The payload format of a work event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// sdk-go's `manifestbundles`.
    Bundles,
    /// The enhancement proposal's `manifestbundle`.
    Bundle,
    /// The enhancement proposal's `manifest`, for works with one manifest.
    Manifest,
}

const FORMS: [(Form, &str); 3] = [
    (Form::Bundles, "manifestbundles"),
    (Form::Bundle, "manifestbundle"),
    (Form::Manifest, "manifest"),
];

impl Form {
    /// Returns the data type of events in this form.
    pub fn data_type(self) -> DataType {
        let resource = match self {
            Self::Bundles => FORMS[0].1,
            Self::Bundle => FORMS[1].1,
            Self::Manifest => FORMS[2].1,
        };
        DataType::new(GROUP, VERSION, resource)
    }

    /// Returns the form whose data type has this name.
    pub(super) fn from_name(name: &str) -> Option<Self> {
        let version = name.strip_prefix(GROUP)?.strip_prefix('.')?;
        let resource = version.strip_prefix(VERSION)?.strip_prefix('.')?;
        let mut forms = FORMS.into_iter();
        forms.find_map(|(form, name)| (name == resource).then_some(form))
    }

    pub(super) fn from_data_type(data_type: &DataType) -> Option<Self> {
        let mut forms = FORMS.into_iter();
        let (form, _) = forms.find(|(_, resource)| data_type.resource == *resource)?;
        (data_type.group == GROUP && data_type.version == VERSION).then_some(form)
    }
}
