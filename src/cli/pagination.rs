//! Paginated lists and optional reads.

pub(super) use muster_runtime::listing::{PAGE_SIZE, list_each};

use super::error::{CommandError, api_message, is_forbidden_or_not_found};

/// Notes on omitted data, printed at the end of the output.
pub(super) type Notes = Vec<String>;

/// Handles the result of an optional read. If the type is missing or access is forbidden, adds a
/// note and returns `None`.
pub(super) fn optional<T>(
    result: kube::Result<T>,
    what: &str,
    notes: &mut Notes,
) -> Result<Option<T>, CommandError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(kube::Error::Api(status)) if is_forbidden_or_not_found(&status) => {
            let message = api_message(&kube::Error::Api(status));
            notes.push(format!("{what} could not be read: {message}"));
            Ok(None)
        }
        Err(source) => Err(CommandError::Api {
            what: format!("read {what}"),
            source,
        }),
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::ConfigMap;
    use kube::ResourceExt;
    use kube::api::{Api, ListParams, PostParams};
    use kube::core::Status;
    use muster_api::cluster::ManagedCluster;
    use muster_apiserver::{ApiServer, Storage};

    use super::*;

    #[tokio::test]
    async fn all_pages_of_a_list_are_read() {
        let server = ApiServer::builder().storage(Storage::Memory);
        let server = server.build().await.unwrap();
        let api: Api<ConfigMap> = Api::namespaced(server.client(), "default");
        for number in 0..5 {
            let mut map = ConfigMap::default();
            map.metadata.name = Some(format!("map-{number}"));
            api.create(&PostParams::default(), &map).await.unwrap();
        }
        for page in [1, 2, 5, 6] {
            let mut names = Vec::new();
            list_each(&api, &ListParams::default().limit(page), |map| {
                names.push(map.name_any());
            })
            .await
            .unwrap();
            let expected = ["map-0", "map-1", "map-2", "map-3", "map-4"];
            assert_eq!(names, expected, "pages of {page}");
        }
        server.shutdown().await;
    }

    #[tokio::test]
    async fn optional_reads_tolerate_only_forbidden_and_not_found() {
        let server = ApiServer::builder().storage(Storage::Memory);
        let server = server.build().await.unwrap();
        let api: Api<ManagedCluster> = Api::all(server.client());
        let mut notes = Notes::new();
        let listed = list_each(&api, &ListParams::default(), |_| {}).await;
        assert_eq!(optional(listed, "clusters", &mut notes).unwrap(), None);
        server.shutdown().await;
        let refused = |code, message: &str| {
            let status = Status::failure(message, "Why").with_code(code);
            Err::<(), _>(kube::Error::Api(status.boxed()))
        };
        let forbidden = refused(403, "you may not");
        assert_eq!(optional(forbidden, "sets", &mut notes).unwrap(), None);
        assert_eq!(
            notes,
            [
                "clusters could not be read: 404 page not found",
                "sets could not be read: you may not"
            ]
        );
        let error = optional(refused(500, "broken"), "sets", &mut notes).unwrap_err();
        assert_eq!(error.to_string(), "failed to read sets: broken");
        assert_eq!(notes.len(), 2);
    }
}
