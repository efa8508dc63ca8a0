//! Reads a list of types, such as `pods,svc` or `all`.

use muster_contract::query::{Answer, Content, MAX_CONTENT_BYTES, Question, State};

use super::reader::Reader;

/// The category that kubectl's users know.
const ALL: &str = "all";
const MAX_TYPES: usize = 100;

/// Returns the content, and why it is only a part. It fails only if no type can be read.
pub(super) async fn read(
    reader: &Reader,
    question: &Question,
) -> Result<(Content, Option<Answer>), Answer> {
    let mut types = Vec::new();
    for word in question.resource.split(',') {
        if word == ALL {
            types.extend(reader.category(ALL).await?);
        } else {
            types.push(reader.find(word).await);
        }
    }
    let (mut all, mut bytes) = (Content::default(), 0);
    let (mut gaps, mut absent) = (Vec::new(), None);
    for (position, type_) in types.into_iter().enumerate() {
        if position >= MAX_TYPES || bytes >= MAX_CONTENT_BYTES {
            let mib = MAX_CONTENT_BYTES >> 20;
            let why = format!("there are more than {MAX_TYPES} types or {mib} MiB; ask for less");
            gaps.push(Answer::empty(State::CutOff, why));
            break;
        }
        let read = match type_ {
            Ok(found) => Box::pin(reader.read(&found, question)).await,
            Err(unknown) => {
                gaps.push(unknown);
                continue;
            }
        };
        match read {
            Ok((mut content, cut)) => {
                if content.rows.is_empty() {
                    content.columns.clear();
                }
                bytes += content.rows.iter().map(|it| it.get().len()).sum::<usize>();
                gaps.extend(cut.map(|why| Answer::empty(State::CutOff, why)));
                all.types.push(content);
            }
            // Not every type has an object of the name.
            Err(answer) if answer.state == State::NotFound => absent = Some(answer),
            Err(answer) => gaps.push(answer),
        }
    }
    if all.types.is_empty() {
        // "Not found" is a complete answer, so any other goes first.
        let failures = gaps.into_iter().chain(absent);
        let worst = failures.min_by_key(|it| it.state.is_complete());
        return worst.map_or(Ok((all, None)), Err);
    }
    let is_refused = gaps.iter().any(|it| it.state == State::Refused);
    let state = if is_refused {
        State::Refused
    } else {
        State::CutOff
    };
    let gaps: Vec<_> = gaps.into_iter().map(|it| it.message).collect();
    Ok((
        all,
        (!gaps.is_empty()).then(|| Answer::empty(state, gaps.join("; "))),
    ))
}

#[cfg(test)]
mod tests {
    use http::{Request, Response};
    use kube::client::Body;
    use muster_contract::query::Form;
    use serde_json::json;

    use super::*;

    /// Asks a cluster whose lists of ConfigMaps have `items` on each page, and returns what is missing.
    async fn gap(question: Question, items: usize, has_end: bool) -> String {
        let types = json!({"groupVersion": "v1", "resources": [{"name": "configmaps",
            "singularName": "configmap", "kind": "ConfigMap", "namespaced": true, "verbs": []}]});
        let page = json!({"metadata": {"continue": if has_end { "" } else { "more" }},
            "items": vec![json!({}); items]});
        let (types, page) = (types.to_string(), page.to_string());
        let service = tower::service_fn(move |request: Request<Body>| {
            let text = if request.uri().path() == "/api/v1" {
                &types
            } else {
                &page
            };
            let body = Body::from(text.clone().into_bytes());
            async { Ok::<_, tower::BoxError>(Response::new(body)) }
        });
        let reader = Reader::new(kube::Client::new(service, "default"), None, Vec::new());
        let question = Question {
            form: Form::Objects,
            ..question
        };
        read(&reader, &question)
            .await
            .unwrap()
            .1
            .map(|it| it.message)
            .unwrap_or_default()
    }

    #[tokio::test]
    async fn the_types_of_a_query_and_the_objects_that_it_judges_are_limited() {
        let of = |types| Question {
            resource: vec!["configmaps"; types].join(","),
            unhealthy: true,
            ..Question::default()
        };
        assert_eq!(gap(of(MAX_TYPES), 1, true).await, "");
        assert!(gap(of(MAX_TYPES + 1), 1, true).await.contains("100 types"));
        assert!(
            gap(of(1), 500, false)
                .await
                .contains("100000 objects to judge")
        );
    }
}
