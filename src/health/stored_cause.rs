//! The cause in a condition's file or a backup note: a text for people, and a kind for decisions.

use serde::{Deserialize, Serialize};

/// The stored causes that lead to a decision of their own.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum CauseKind {
    /// A backup has found an object missing or truncated.
    Incomplete,
    /// A backup could not look for such objects.
    Unchecked,
    /// A drill has found a page that differs from the volume's.
    Differs,
    /// The bucket refuses to delete expired objects. Uploads go on.
    NotDeleted,
}

/// Each kind, the tag that begins its stored form, and the words that stood for it in formats 1 to 5.
const FORMS: [(CauseKind, &str, &str); 4] = [
    (CauseKind::Incomplete, "@incomplete ", "the backup is incomplete: "),
    (CauseKind::Unchecked, "@unchecked ", "the backup cannot be checked: "),
    (CauseKind::Differs, "@differs ", "differs between the backup and the volume"),
    (CauseKind::NotDeleted, "@not_deleted ", "old objects cannot be deleted: "),
];

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct StoredCause {
    pub kind: Option<CauseKind>,
    pub text: String,
}

impl StoredCause {
    pub fn new(kind: CauseKind, text: impl ToString) -> StoredCause {
        StoredCause { kind: Some(kind), text: text.to_string() }
    }

    #[cfg(feature = "backup")]
    pub fn incomplete(why: impl std::fmt::Display) -> StoredCause {
        StoredCause::new(CauseKind::Incomplete, format!("the backup is incomplete: {why}"))
    }

    pub fn encode(&self) -> String {
        let form = FORMS.iter().find(|(kind, ..)| Some(*kind) == self.kind);
        format!("{}{}", form.map_or("", |(_, tag, _)| tag), self.text)
    }

    pub fn decode(stored: &str) -> StoredCause {
        let tagged = FORMS.iter().find_map(|(kind, tag, _)| Some(StoredCause::new(*kind, stored.strip_prefix(tag)?)));
        let of_earlier_format = || {
            FORMS.iter().find_map(|&(kind, _, words)| {
                let text = match kind {
                    CauseKind::Incomplete | CauseKind::Unchecked => stored.starts_with(words).then_some(stored),
                    CauseKind::Differs => stored.contains(words).then_some(stored),
                    CauseKind::NotDeleted => stored.strip_prefix(words),
                };
                Some(StoredCause::new(kind, text?))
            })
        };
        tagged.or_else(of_earlier_format).unwrap_or_else(|| stored.to_string().into())
    }
}

impl From<String> for StoredCause {
    fn from(text: String) -> StoredCause {
        StoredCause { kind: None, text }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_is_stored_whatever_the_text_says() {
        for (kind, ..) in FORMS {
            for text in ["", "@differs a", "the backup is incomplete: a"] {
                assert_eq!(StoredCause::decode(&StoredCause::new(kind, text).encode()), StoredCause::new(kind, text));
            }
        }
    }

    #[test]
    fn the_texts_of_earlier_formats_keep_their_meaning() {
        for (text, kind) in [
            ("the backup is incomplete: a", Some(CauseKind::Incomplete)),
            ("the backup cannot be checked: a", Some(CauseKind::Unchecked)),
            ("the drill failed: page 1 at LSN 8 differs between the backup and the volume", Some(CauseKind::Differs)),
            ("the backup verification failed: the backup is incomplete: a", None),
        ] {
            assert_eq!(StoredCause::decode(text), StoredCause { kind, text: text.into() });
        }
        let not_deleted = StoredCause::decode("old objects cannot be deleted: denied");
        assert_eq!(not_deleted, StoredCause::new(CauseKind::NotDeleted, "denied"));
    }
}
