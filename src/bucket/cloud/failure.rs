//! Turns a failed request into its cause and a remedy.
//!
//! The library's text may hold a key's id, a signature or a token. Only the status and the store's code are kept of it.

use crate::bucket::cloud::settings::Vendor;
use crate::bucket::error::store_error;
use object_store::client::{HttpError, HttpErrorKind};
use std::error::Error;
use std::io::{self, ErrorKind};

/// Parts of the library's text that show a request for credentials, and not one to the store.
const CREDENTIALS: [&str; 9] = [
    "token request",
    "token response",
    "token file",
    "get-access-token",
    "/latest/api/token",
    "/latest/meta-data/",
    "/v2/credentials/",
    "/v1/credentials ",
    "AssumeRoleWithWebIdentity",
];

/// The facts of a failed request.
pub struct FailedRequest {
    pub status: Option<u16>,
    /// The store's name for the error, or nothing.
    code: String,
    /// In lower case and without the request's URL: the store's answer, or the errors of the connection.
    words: String,
    is_timeout: bool,
    is_for_credentials: bool,
}

/// A kind, a cause and a remedy. `{P}`, `{E}` and `{C}` stand for a [`Vendor`]'s prefix, endpoint and credentials.
type Explanation = (ErrorKind, &'static str, &'static str);

const TIMED_OUT: Explanation = (
    ErrorKind::TimedOut,
    "timed out: no response within the time limit",
    "check the network; on a slow link raise {P}TIMEOUT (30s) or {P}CONNECT_TIMEOUT (5s)",
);

impl FailedRequest {
    pub fn of(error: &object_store::Error) -> FailedRequest {
        let causes = || std::iter::successors(Some(error as &dyn Error), |&e| e.source());
        let connection: Vec<String> = causes().skip_while(|e| !e.is::<HttpError>()).map(|e| e.to_string()).collect();
        let mut facts = FailedRequest::of_text(&error.to_string(), &connection.join(": "));
        facts.is_timeout =
            causes().filter_map(|e| e.downcast_ref::<HttpError>()).any(|e| e.kind() == HttpErrorKind::Timeout);
        facts
    }

    fn of_text(text: &str, connection: &str) -> FailedRequest {
        let word = |after: &str| -> String {
            let rest = text.split_once(after).map_or("", |(_, rest)| rest);
            rest.chars().take_while(char::is_ascii_alphanumeric).take(40).collect()
        };
        // One object of a bulk delete has a code on S3, and a status on Azure.
        let of_one = word("(code: ");
        let status = word("status code: ").parse().or(of_one.parse()).ok();
        let code = if status.is_some() { word("<Code>") } else { of_one };
        let (request, answer) = text.split_once(" - ").unwrap_or(("", text));
        let words = if connection.is_empty() { answer } else { connection }.to_lowercase();
        let request = if request.is_empty() { text } else { request };
        let is_for_credentials = CREDENTIALS.iter().any(|part| request.contains(part));
        FailedRequest { status, code, words, is_timeout: false, is_for_credentials }
    }

    /// A status 404 is about the bucket, and not about an object.
    pub fn lacks_bucket(&self) -> bool {
        matches!(&*self.code, "NoSuchBucket" | "ContainerNotFound")
    }

    /// The store itself says that the object does not exist. A proxy that has lost its route answers 404, too.
    pub fn lacks_object(&self) -> bool {
        self.status == Some(404) && matches!(&*self.code, "NoSuchKey" | "BlobNotFound")
    }

    pub fn explained(&self, vendor: Vendor) -> io::Error {
        let (kind, cause, remedy) = self.explanation();
        let cause = match (self.status, &*self.code) {
            (None, "") => cause.to_string(),
            (None, code) => format!("{cause} ({code})"),
            (Some(status), "") => format!("{cause} (status {status})"),
            (Some(status), code) => format!("{cause} (status {status}, {code})"),
        };
        let remedy =
            remedy.replace("{P}", vendor.prefix).replace("{E}", vendor.endpoint).replace("{C}", vendor.credentials);
        store_error(kind, &cause, &remedy)
    }

    fn has(&self, parts: &[&str]) -> bool {
        parts.iter().any(|part| self.words.contains(part))
    }

    fn explanation(&self) -> Explanation {
        if self.code == "RequestTimeTooSkewed" || self.has(&["date header too old", "reasonable timeframe"]) {
            (
                ErrorKind::InvalidInput,
                "this machine's clock differs too much from the object store's",
                "correct the clock",
            )
        } else if self.is_for_credentials && !self.has(&["certificate"]) {
            let is_refused = matches!(self.status, Some(400 | 401 | 403));
            let kind = if is_refused { ErrorKind::PermissionDenied } else { ErrorKind::Other };
            (
                kind,
                "no credentials: neither the machine's role nor the token service provided any",
                "check them, or set {C}",
            )
        } else if self.status.is_some() || !self.code.is_empty() {
            self.of_answer()
        } else {
            self.of_connection()
        }
    }

    fn of_answer(&self) -> Explanation {
        use ErrorKind::{InvalidInput, NotFound, Other, PermissionDenied, StorageFull, Unsupported};
        match (self.status.unwrap_or(0), &*self.code) {
            (507, _) | (_, "QuotaExceeded" | "XMinioStorageFull" | "XMinioAdminBucketQuotaExceeded") => {
                (StorageFull, "the bucket is full", "give it more space or quota, or lower `--keep`")
            }
            (300..400, _) | (_, "InvalidRegion" | "IllegalLocationConstraintException") => WRONG_REGION,
            (_, "AuthorizationHeaderMalformed") if self.has(&["region"]) => WRONG_REGION,
            (_, "ExpiredToken" | "TokenRefreshRequired") => {
                (PermissionDenied, "access is denied: the credentials have expired", "renew them")
            }
            (401, _)
            | (_, "InvalidAccessKeyId" | "SignatureDoesNotMatch" | "AuthenticationFailed")
            | (_, "InvalidToken" | "InvalidTokenId" | "AuthorizationHeaderMalformed") => {
                (PermissionDenied, "access is denied: the object store rejected the credentials", "check {C}")
            }
            (_, "InvalidObjectState" | "BlobArchived") => (
                InvalidInput,
                "the object is archived",
                "restore it from the archive, and keep the backup in a storage class with immediate access",
            ),
            (_, "BlobImmutableDueToPolicy" | "BlobImmutableDueToLegalHold" | "RetentionPolicyNotMet") => (
                PermissionDenied,
                "access is denied: the object is under a retention policy",
                "lift the retention, or leave the object in place",
            ),
            (403, _) | (_, "AccessDenied") => {
                (PermissionDenied, "access is denied", "check the credentials ({C}), and grant them this permission")
            }
            (404, "") => (Other, "the response did not come from an object store", "check {E} and any proxies"),
            (404, _) => {
                (NotFound, "no such bucket: it does not exist at this endpoint", "create it, or check its name and {E}")
            }
            (_, "InvalidBucketName" | "InvalidResourceName" | "OutOfRangeInput") => {
                (InvalidInput, "the object store does not allow this bucket name", "check the URL")
            }
            (408 | 504, _) | (_, "RequestTimeout" | "OperationTimedOut") => TIMED_OUT,
            (_, "BadDigest" | "XAmzContentChecksumMismatch" | "XAmzContentSHA256Mismatch") => {
                (Other, "the upload arrived with the wrong checksum", "check the network and any proxies")
            }
            (400, _) if self.has(&["https server", "https port"]) => {
                (InvalidInput, "the object store does not accept plain HTTP", "start {E} with https://")
            }
            (400 | 501, _) if self.has(&["checksum", "content-md5"]) => (
                Unsupported,
                "the object store rejected the upload's checksum, or requires one",
                "set AWS_CHECKSUM_ALGORITHM to sha256, crc64nvme or none",
            ),
            (405 | 501, _) => (
                Unsupported,
                "the object store does not support this request or one of its headers",
                "check {E}, and that the object store supports conditional writes and checksums",
            ),
            (413, _) => {
                (InvalidInput, "the upload is too large for the object store or a proxy", "allow uploads of 12 MiB")
            }
            (429 | 503, _) => (Other, "the object store is busy or unavailable", "try again later"),
            (500.., _) => (Other, "the object store reported an internal error", "check its log, or try again later"),
            _ => (Other, "the object store rejected the request", "check {E} and the other {P}* variables"),
        }
    }

    fn of_connection(&self) -> Explanation {
        use ErrorKind::{ConnectionRefused, InvalidInput, Other, Unsupported};
        let has = |parts: &[&str]| self.has(parts);
        match () {
            () if self.is_timeout || has(&["timed out"]) => TIMED_OUT,
            () if has(&["redirect"]) => WRONG_REGION,
            () if has(&["certificate expired", "certificate not valid yet", "certificate: expired", "notvalidyet"]) => {
                (
                    InvalidInput,
                    "the object store's certificate has expired, or is not valid yet",
                    "renew it, or correct this machine's clock",
                )
            }
            () if has(&["not valid for name", "notvalidforname"]) => {
                (InvalidInput, "the object store's certificate is for another host name", "use that name in {E}")
            }
            () if has(&["causedasendentity"]) => (
                InvalidInput,
                "the object store's certificate is a CA certificate",
                "give it a server certificate signed by a CA",
            ),
            () if has(&["certificate"]) => (
                InvalidInput,
                "the object store's certificate is not trusted",
                "set SSL_CERT_FILE to the certificate file of its CA",
            ),
            () if has(&["corrupt message", "invalidcontenttype"]) => {
                (InvalidInput, "the object store does not speak TLS", "check the port in {E}, or start it with http://")
            }
            () if has(&["scheme is not allowed"]) => {
                (InvalidInput, "plain HTTP is not allowed", "start {E} with https://, or set {P}ALLOW_HTTP=true")
            }
            () if has(&["tunnel"]) => (Other, "cannot connect through the proxy", "check HTTPS_PROXY and {P}PROXY_URL"),
            () if has(&["dns error", "failed to lookup"]) => (
                Other,
                "the object store's host name cannot be resolved (DNS)",
                "check {E}, the region or account, and the network",
            ),
            () if has(&["connection refused"]) => (
                ConnectionRefused,
                "connection refused",
                "check that the object store is running, and check the host and port in {E}",
            ),
            () if has(&["unreachable", "no route"]) => {
                (Other, "the object store's host is unreachable", "check {E} and the network")
            }
            () if has(&["conditional put is disabled"]) => {
                (Unsupported, "conditional writes are disabled", "unset AWS_CONDITIONAL_PUT")
            }
            () if has(&["invalid path", "path segment"]) => (
                InvalidInput,
                "an unrelated object has a name with `//`, `..` or a control character",
                "remove it from the prefix",
            ),
            () if has(&["builder error", "invalid uri", "invalid header"]) => (
                InvalidInput,
                "the settings do not form a valid request",
                "check the {P}* variables and the files they refer to",
            ),
            () if has(&["closed", "reset", "broken pipe", "end of file", "eof", "aborted"]) => {
                (Other, "the connection was interrupted", "check the network, and the scheme and port in {E}")
            }
            () => (Other, "the response did not come from an object store", "check {E} and the network"),
        }
    }
}

const WRONG_REGION: Explanation = (
    ErrorKind::InvalidInput,
    "the bucket is in another region",
    "set AWS_REGION to the bucket's region, and check {E}",
);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bucket::cloud::settings::{AZURE, GCS, S3};
    use ErrorKind::{InvalidInput, NotFound, Other, PermissionDenied, StorageFull, TimedOut, Unsupported};

    /// The prefix has words that a cause might have.
    const REQUEST: &str = "Error performing GET https://a/redirect/certificate?sig=HIDDEN in 1ms";

    fn check(facts: &FailedRequest, vendor: Vendor, kind: ErrorKind, words: &str) {
        let error = facts.explained(vendor);
        let text = error.to_string();
        assert!(error.kind() == kind && text.contains(words), "{words}: {}: {text}", error.kind());
        assert!(
            text.contains("; ") && !text.contains(['{', '}']) && !text.contains("HIDDEN") && !text.contains("hidden"),
            "{text}"
        );
    }

    #[test]
    fn an_answer_keeps_status_and_code_and_gets_a_remedy() {
        let table = [
            (
                S3,
                403,
                "InvalidAccessKeyId",
                "",
                PermissionDenied,
                "(status 403, InvalidAccessKeyId); check AWS_ACCESS_KEY_ID",
            ),
            (GCS, 403, "AccessDenied", "", PermissionDenied, "denied"),
            (S3, 400, "ExpiredToken", "", PermissionDenied, "expired"),
            (S3, 403, "RequestTimeTooSkewed", "", InvalidInput, "clock"),
            (AZURE, 403, "AuthenticationFailed", "Request date header too old", InvalidInput, "clock"),
            (AZURE, 404, "ContainerNotFound", "", NotFound, "AZURE_STORAGE_ENDPOINT"),
            (S3, 400, "AuthorizationHeaderMalformed", "the region is wrong", InvalidInput, "AWS_REGION"),
            (S3, 400, "InvalidRequest", "Content-MD5 is required", Unsupported, "AWS_CHECKSUM_ALGORITHM"),
            (S3, 400, "BadDigest", "the checksum differs", Other, "wrong checksum"),
            (S3, 403, "QuotaExceeded", "", StorageFull, "full"),
            (S3, 403, "InvalidObjectState", "", InvalidInput, "archived"),
            (GCS, 504, "", "", TimedOut, "GOOGLE_TIMEOUT"),
            (S3, 503, "SlowDown", "", Other, "busy"),
        ];
        for (vendor, status, code, message, kind, words) in table {
            let body = format!("<Error><Code>{code}</Code><Message>{message}</Message><Key>HIDDEN</Key></Error>");
            let text = format!("{REQUEST} - Server returned non-2xx status code: {status} Text: {body}");
            check(&FailedRequest::of_text(&text, ""), vendor, kind, words);
        }
    }

    #[test]
    fn other_failures_name_their_cause() {
        let token = "Error performing PUT http://localhost/latest/api/token in 1s - HTTP error";
        let table = [
            (REQUEST, "error sending request: dns error: failed to lookup address", Other, "DNS"),
            (REQUEST, "invalid peer certificate: certificate expired: at 5", InvalidInput, "expired"),
            (REQUEST, "connection closed before message completed", Other, "interrupted"),
            (token, "operation timed out", Other, "no credentials"),
            ("Error performing GET https://a in 1s - Received redirect without LOCATION", "", InvalidInput, "region"),
            ("DeleteObjects request failed for key a: HIDDEN (code: AccessDenied)", "", PermissionDenied, "denied"),
            ("Error performing delete request a: HIDDEN (code: 403)", "", PermissionDenied, "denied"),
        ];
        for (text, connection, kind, words) in table {
            check(&FailedRequest::of_text(text, connection), S3, kind, words);
        }
    }
}
