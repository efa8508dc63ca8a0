//! Decides whether a set may write an object that another set has, too.

use serde_json::Value;

use super::update::Desired;

/// Which fields of the other set our write removes, unless our manifest has them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Removes {
    /// None, because the two apply as different field managers.
    Nothing,
    /// Those outside the metadata, as an update does.
    Content,
    /// All, because the two apply as the same field manager.
    Everything,
}

/// The other set's claim to the object.
#[derive(Debug)]
pub struct Rival {
    /// Its manifest.
    pub manifest: Desired,
    /// What our write would do to its fields.
    pub removes: Removes,
    /// Whether it owned the object before we did. The earlier owner prevails.
    pub is_earlier: bool,
    /// Whether the other set has the agent's rights, and ours has an executor. Then the other always
    /// prevails.
    pub is_superior: bool,
}

/// What to do with a shared object that needs a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Sharing {
    /// Write it.
    Write,
    /// Leave it, because it has everything that our manifest asks for.
    Leave,
    /// Leave it, and report that the manifests differ at this field.
    Conflict(String),
}

impl Rival {
    /// Compares the two manifests.
    pub fn judge(&self, ours: &Desired, live: &Value) -> Sharing {
        if self.is_superior && self.removes != Removes::Nothing {
            // The other set's next write would remove even a field that its manifest does not mention.
            let missing = ours.missing_in(live);
            let field = missing.first_field();
            return field.map_or(Sharing::Leave, |it| Sharing::Conflict(it.to_owned()));
        }
        let theirs = self.manifest.missing_in(&ours.to_value()).into_fields();
        let undone = theirs.into_iter().find(|field| {
            field.had_value
                || self.removes == Removes::Everything
                || self.removes == Removes::Content && !field.path.starts_with("metadata.")
        });
        match undone {
            Some(_) if ours.missing_in(live).is_empty() => Sharing::Leave,
            Some(field) if self.is_earlier || self.is_superior => Sharing::Conflict(field.path),
            _ => Sharing::Write,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use muster_contract::manifest::ParsedManifest;

    #[test]
    fn of_two_sets_at_most_one_keeps_writing() {
        let map = |data: &Value| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": data});
        let desired = |data: &Value| {
            let object = map(data);
            Desired::new(ParsedManifest { ordinal: 0, object }, true).unwrap()
        };
        // The object is as the rival has written it.
        let judge = |ours, theirs, removes, is_earlier| {
            let rival = Rival {
                manifest: desired(theirs),
                removes,
                is_earlier,
                is_superior: false,
            };
            rival.judge(&desired(ours), &map(theirs))
        };
        let all = [
            json!({"a": "1"}),
            json!({"a": "2"}),
            json!({"b": "1"}),
            json!({"a": "1", "b": "1"}),
        ];
        for (first, second) in all.iter().flat_map(|a| all.iter().map(move |b| (a, b))) {
            let both = [(first, second, false), (second, first, true)].map(
                |(ours, theirs, is_earlier)| judge(ours, theirs, Removes::Content, is_earlier),
            );
            let is_a_fight = both == [Sharing::Write, Sharing::Write] && first != second;
            assert!(!is_a_fight, "{first} {second}");
        }
        let conflict = Sharing::Conflict("data.a".into());
        assert_eq!(judge(&all[1], &all[0], Removes::Nothing, true), conflict);
        assert_eq!(judge(&all[2], &all[0], Removes::Everything, true), conflict);
        assert_eq!(
            judge(&all[2], &all[0], Removes::Nothing, true),
            Sharing::Write
        );
        assert_eq!(
            judge(&all[0], &all[3], Removes::Content, true),
            Sharing::Leave
        );
    }
}
