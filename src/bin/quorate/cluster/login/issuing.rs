//! Makes a token of PostgreSQL, for a member of the role `quorate_token`. The server asks this process whether a token is good:
//! see [`super::signed`].

use super::{postgres, signed};
use crate::cluster::error::ClusterError;
use quorate::side_files::Secrets;

/// A token that is to be made.
pub struct TokenOrder<'a> {
    pub user: &'a str,
    /// In seconds since 1970.
    pub expires: i64,
    /// Runs statements on the writer.
    pub sql: &'a dyn Fn(&str) -> Result<String, ClusterError>,
}

impl TokenOrder<'_> {
    pub fn for_postgres(&self, secrets: &Secrets) -> Result<String, ClusterError> {
        // `pg_has_role` would count every superuser as a member. The server's rules do not.
        let is_member = (self.sql)(&format!(
            "WITH RECURSIVE members(id) AS (SELECT to_regrole('quorate_token')::oid \
               UNION SELECT member FROM pg_auth_members JOIN members ON roleid = id) \
             SELECT oid IN (TABLE members) FROM pg_roles WHERE rolcanlogin AND rolname::text = {}",
            postgres::literal(self.user)
        ))?;
        let user = self.user;
        match is_member.as_str() {
            // The server would not pass such a name on.
            "t" if user.contains(['*', '(', ')', '\\', '/']) => Err(ClusterError::new(format!(
                "{user:?} cannot log in with a token: its name contains one of * ( ) \\ /"
            ))),
            "t" => signed::issue(secrets, user, self.expires),
            "" => {
                Err(ClusterError::new(format!("there is no role {user:?} that may log in: create it with CREATE USER")))
            }
            _ => Err(no_member(user)),
        }
    }
}

pub fn no_member(user: &str) -> ClusterError {
    ClusterError::new(format!(
        "token login is not enabled for {user:?}: run `GRANT quorate_token TO ...` for that user, which disables its \
         password login"
    ))
}
