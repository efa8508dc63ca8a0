//! The applications of the platform.

use anyhow::{Result, ensure};

use crate::connected::application::{ARGO_CD, Shape, published};
use crate::support::size::sized;

const COPIES: usize = sized(20, 2);

/// An application as its makers publish it.
struct Source {
    file: &'static str,
    /// The image that an update changes.
    image: &'static str,
    /// What stands in for it.
    shape: Shape,
}

const PODINFO: Source = Source {
    file: "podinfo-6.14.1.yaml.xz",
    image: "podinfo:6.14.1",
    shape: Shape {
        maps: 2,
        sentences: 7,
    },
};
const INGRESS: Source = Source {
    file: "ingress-nginx-4.11.3.yaml.xz",
    image: "controller:v1.11.3",
    shape: Shape {
        maps: 17,
        sentences: 7,
    },
};
const ARGO: Source = Source {
    file: ARGO_CD,
    image: "argocd:v2.13.3",
    shape: Shape::ARGO_CD,
};
const PROMETHEUS: Source = Source {
    file: "kube-prometheus-0.16.yaml.xz",
    image: "prometheus-operator:v0.85.0",
    // The quick form still needs several works.
    shape: Shape {
        maps: 129,
        sentences: sized(250, 50),
    },
};

pub(super) struct Application {
    /// The name of its set.
    pub(super) name: String,
    pub(super) namespace: String,
    yaml: String,
    image: &'static str,
}

impl Application {
    async fn new(source: &Source, name: &str, namespace: &str) -> Result<Self> {
        let (yaml, image) = match published(source.file).await? {
            Some(yaml) => {
                let own = format!("namespace: {namespace}");
                (yaml.replace("namespace: podinfo", &own), source.image)
            }
            None => (source.shape.yaml(namespace, 0), "web:0"),
        };
        ensure!(yaml.contains(image), "{} lacks {image}", source.file);
        Ok(Self {
            name: name.to_owned(),
            namespace: namespace.to_owned(),
            yaml,
            image,
        })
    }

    /// Returns the manifests. The versions differ in an image tag.
    pub(super) fn manifests(&self, version: usize, substitutes: bool) -> String {
        let image = format!("{}-{version}", self.image);
        let mut yaml = self.yaml.replace(self.image, &image);
        if substitutes {
            // kube-prometheus has `${1}` as text.
            yaml = yaml.replace("${", "$${");
            yaml.push_str(
                "\n---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: cluster}\n\
                 data: {name: \"${cluster.name}\"}\n",
            );
        }
        yaml
    }
}

pub(super) struct Platform {
    /// The copies of podinfo. There are at least two.
    pub(super) small: Vec<Application>,
    pub(super) ingress: Application,
    pub(super) argo_cd: Application,
    pub(super) prometheus: Application,
    pub(super) is_generated: bool,
}

impl Platform {
    /// Reads the applications from the folder that `MUSTER_APPLICATIONS` names, or else generates them.
    pub(super) async fn find() -> Result<Self> {
        let is_generated = published(PODINFO.file).await?.is_none();
        if is_generated {
            eprintln!("MUSTER_APPLICATIONS names no folder, so the applications are generated");
        }
        let mut small = Vec::new();
        for number in 0..COPIES {
            let name = format!("podinfo-{number}");
            small.push(Application::new(&PODINFO, &name, &name).await?);
        }
        Ok(Self {
            small,
            ingress: Application::new(&INGRESS, "ingress-nginx", "ingress-nginx").await?,
            argo_cd: Application::new(&ARGO, "argo-cd", "argocd").await?,
            prometheus: Application::new(&PROMETHEUS, "kube-prometheus", "monitoring").await?,
            is_generated,
        })
    }

    /// Returns all applications, the smallest first.
    pub(super) fn all(&self) -> Vec<&Application> {
        let large = [&self.ingress, &self.argo_cd, &self.prometheus];
        self.small.iter().chain(large).collect()
    }
}
