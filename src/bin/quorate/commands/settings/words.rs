//! A list of words as the value of one setting.

use std::ffi::OsString;

/// Quotes as a shell does. A setting has no control characters, so a list with one is written as JSON.
pub fn join(words: &[OsString]) -> Result<String, String> {
    let words = words.iter().map(|word| word.to_str().ok_or_else(|| format!("{}: is not UTF-8", word.display())));
    let words = words.collect::<Result<Vec<_>, _>>()?;
    if words.iter().any(|word| word.contains(char::is_control)) {
        return Ok(serde_json::json!(words).to_string());
    }
    let is_plain =
        |word: &str| !word.is_empty() && word.chars().all(|c| c.is_alphanumeric() || "-_=.,:/+@%".contains(c));
    let quoted =
        |word: &&str| if is_plain(word) { Ok((*word).into()) } else { shlex::try_quote(word).map(String::from) };
    Ok(words.iter().map(quoted).collect::<Result<Vec<_>, _>>().map_err(|e| e.to_string())?.join(" "))
}

pub fn split(text: &str) -> Result<Vec<OsString>, String> {
    let words: Option<Vec<String>> =
        if text.starts_with('[') { serde_json::from_str(text).ok() } else { shlex::split(text) };
    Ok(words.ok_or("a quote is not closed")?.into_iter().map(OsString::from).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_words_are_read_as_they_were_written() {
        for bytes in crate::dev::random::mutations(br#"-c|a=cp %p "/b c"|[|#|it's $x \||--d=1"#) {
            let words: Vec<OsString> = String::from_utf8_lossy(&bytes).split('|').map(OsString::from).collect();
            assert_eq!(split(&join(&words).unwrap()), Ok(words));
        }
        assert_eq!(join(&["-c".into(), "work_mem=4MB".into()]).unwrap(), "-c work_mem=4MB");
        assert!(split("-c 'a").is_err());
    }
}
