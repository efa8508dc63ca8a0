//! The part of an X.509 name that Kubernetes reads.

use x509_parser::x509::{AttributeTypeAndValue, X509Name};
use yasna::DERWriter;

use crate::{PkiError, der};

const COMMON_NAME: &[u64] = &[2, 5, 4, 3];
const ORGANIZATION: &[u64] = &[2, 5, 4, 10];

/// A user and its groups.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Subject {
    /// The user name. Empty if the name has none.
    pub common_name: String,
    /// The groups.
    pub organizations: Vec<String>,
}

impl Subject {
    /// Creates a subject.
    pub fn new<T: Into<String>>(
        common_name: impl Into<String>,
        organizations: impl IntoIterator<Item = T>,
    ) -> Self {
        Self {
            common_name: common_name.into(),
            organizations: organizations.into_iter().map(Into::into).collect(),
        }
    }

    /// Rejects several common names, because programs disagree on which one counts.
    pub(crate) fn of(name: &X509Name<'_>) -> Result<Self, PkiError> {
        let text = |attribute: &AttributeTypeAndValue<'_>| {
            let text = attribute.as_str().map_err(PkiError::malformed("subject"));
            text.map(str::to_owned)
        };
        let mut names = name.iter_common_name();
        let common_name = names.next().map(text).transpose()?.unwrap_or_default();
        if names.next().is_some() {
            return Err(PkiError::malformed("subject")(
                "it has several common names",
            ));
        }
        Ok(Self {
            common_name,
            organizations: name
                .iter_organization()
                .map(text)
                .collect::<Result<_, _>>()?,
        })
    }

    pub(crate) fn write(&self, writer: DERWriter<'_>) {
        let organizations = self.organizations.iter().map(|name| (ORGANIZATION, name));
        writer.write_sequence(|attributes| {
            for (id, value) in organizations.chain([(COMMON_NAME, &self.common_name)]) {
                attributes.next().write_set(|set| {
                    set.next().write_sequence(|pair| {
                        der::oid(pair.next(), id);
                        pair.next().write_utf8_string(value);
                    });
                });
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType};

    use super::*;
    use crate::{Key, SigningRequest};

    #[test]
    fn a_second_common_name_is_rejected() {
        let mut params = CertificateParams::default();
        let second = DnType::CustomDnType(COMMON_NAME.to_vec());
        params.distinguished_name.push(second, "admin");
        let request = params
            .serialize_request(&Key::generate().unwrap().0)
            .unwrap();
        let error = SigningRequest::parse(request.pem().unwrap().as_bytes()).unwrap_err();
        assert!(
            error.to_string().ends_with("several common names"),
            "{error}"
        );
    }
}
