//! The form in which nodes of 0.6 forward the user of a filter: after a slash in `Filter.tenant`.

use crate::admin::Filter;

impl Filter {
    /// Moves a user from `tenant` into `user`. If `user` names another one, the filter stays as it
    /// is, and so selects no mail.
    pub fn read_user_of_format_3(&mut self) {
        let Some((tenant, user)) = self.tenant.split_once('/') else { return };
        if !user.is_empty() && (self.user.is_empty() || self.user == user) {
            (self.tenant, self.user) = (tenant.to_owned(), user.to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(tenant: &str, user: &str) -> Filter {
        Filter { tenant: tenant.to_owned(), user: user.to_owned(), ..Filter::default() }
    }

    #[test]
    fn the_user_arrives_with_and_without_its_own_field() {
        for (tenant, user, sent) in [
            ("", "", ""),
            ("ac*", "", "ac*"),
            ("", "a/b", "/a/b"),
            ("acme", "app", "acme/app"),
            ("/", "", "/"),
        ] {
            for mut received in [filter(sent, user), filter(sent, ""), filter(tenant, user)] {
                received.read_user_of_format_3();
                assert_eq!(received, filter(tenant, user));
            }
        }
    }

    #[test]
    fn two_different_users_both_remain_conditions() {
        let mut received = filter("acme/app", "shop");
        received.read_user_of_format_3();
        assert_eq!(received, filter("acme/app", "shop"));
    }
}
