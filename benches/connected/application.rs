//! Published applications, and generated ones of their sizes.

use anyhow::{Context, Result, ensure};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};
use tokio::process::Command;

pub(super) const ARGO_CD: &str = "argo-cd-2.13.3.yaml.xz";

/// Two versions as YAML, which differ in an image tag.
pub(super) struct Application {
    pub(super) name: &'static str,
    pub(super) versions: [String; 2],
}

impl Application {
    /// Reads Argo CD from the folder that `MUSTER_APPLICATIONS` names, or else generates one.
    pub(super) async fn find() -> Result<Self> {
        let Some(first) = published(ARGO_CD).await? else {
            eprintln!("MUSTER_APPLICATIONS names no folder with {ARGO_CD}, so one is generated");
            let yaml = |tag| Shape::ARGO_CD.yaml("default", tag);
            let (name, versions) = ("generated", [0, 1].map(yaml));
            return Ok(Self { name, versions });
        };
        let second = first.replace("argocd:v2.13.3", "argocd:v2.13.4");
        let (name, versions) = ("Argo CD 2.13.3", [first, second]);
        Ok(Self { name, versions })
    }
}

/// Returns the text of a file in the folder that `MUSTER_APPLICATIONS` names, if that is set.
pub(super) async fn published(file: &str) -> Result<Option<String>> {
    let Some(folder) = std::env::var_os("MUSTER_APPLICATIONS") else {
        return Ok(None);
    };
    let file = std::path::Path::new(&folder).join(file);
    let output = Command::new("xz").arg("-dc").arg(file).output().await;
    let output = output.context("failed to run xz")?;
    ensure!(output.status.success(), "{output:?}");
    Ok(Some(String::from_utf8(output.stdout)?))
}

/// The size of a generated application, which has a Deployment and ConfigMaps.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    pub(super) maps: usize,
    /// In each ConfigMap. One has about 105 bytes.
    pub(super) sentences: usize,
}

impl Shape {
    /// 59 objects with 450 KB of JSON.
    pub(super) const ARGO_CD: Self = Self {
        maps: 58,
        sentences: 71,
    };

    pub(super) fn yaml(self, namespace: &str, tag: usize) -> String {
        let documents = self.objects(namespace, tag).into_iter();
        documents.fold(String::new(), |all, it| {
            all + "---\n" + &it.to_string() + "\n"
        })
    }

    /// Like CRDs, the objects repeat a few hundred sentences.
    pub(super) fn objects(self, namespace: &str, tag: usize) -> Vec<Value> {
        let rng = &mut StdRng::seed_from_u64(1);
        let mut word = |_| format!("{:x} ", rng.random_range(0..4096_u32).pow(2));
        let sentences: Vec<String> = (0..400).map(|_| (0..16).map(&mut word).collect()).collect();
        let map = |number: usize| {
            let text = (0..self.sentences).filter_map(|_| sentences.choose(rng).cloned());
            json!({"apiVersion": "v1", "kind": "ConfigMap",
                "metadata": {"name": format!("map-{number}"), "namespace": namespace},
                "data": {"text": text.collect::<String>()}})
        };
        let labels = json!({"app": "web"});
        let web = json!({"apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": {"name": "web", "namespace": namespace},
            "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels},
                "spec": {"containers": [{"name": "web", "image": format!("web:{tag}")}]}}}});
        (0..self.maps).map(map).chain([web]).collect()
    }
}
