//! Checks that this tree shows and obeys what a release has stored for the tenant `shop`.

use anyhow::{Result, ensure};
use convoy_tests::endpoint::Endpoint;
use convoy_tests::node::eventually;
use convoy_tests::sink::Sink;
use serde_json::{Value, json};

use super::{Notes, PROVIDER, check_shown, differences, rest};
use crate::customer::Access;
use crate::{items, shaping, user, words};

/// A node that has opened the fixture.
pub(super) struct Shop<'a> {
    pub(super) node: &'a Access<'a>,
    pub(super) sink: &'a Sink,
    pub(super) rest_port: u16,
    pub(super) notes: Notes,
}

impl Shop<'_> {
    pub(super) async fn check(&self) -> Result<()> {
        check_shown(self.node, &self.notes.shown).await?;
        self.check_priorities().await?;
        self.check_pauses().await?;
        self.check_revoked_user().await?;
        self.check_events().await?;
        self.check_import().await?;
        self.check_shaping().await
    }

    async fn mtactl(&self, line: &str) -> Result<Value> {
        self.node.json(&words(line)).await
    }

    /// The local parts of the recipients in this domain that have got mail, in order.
    fn received(&self, domain: &str) -> Vec<String> {
        let suffix = format!("@{domain}>");
        let all = self.sink.messages().into_iter().flat_map(|message| message.recipients);
        all.filter_map(|to| Some(to.strip_prefix('<')?.strip_suffix(&suffix)?.to_owned())).collect()
    }

    async fn wait_for(&self, domain: &str, count: usize) -> Result<Vec<String>> {
        let complete = async || Some(self.received(domain)).filter(|all| all.len() >= count);
        eventually(&format!("{count} messages to {domain}"), complete).await
    }

    /// The client's priority of 75 orders only its tenant's mail, so the operator's 60 goes first.
    async fn check_priorities(&self) -> Result<()> {
        let listed = self.mtactl("list --rcpt reset@ranked.test").await?;
        ensure!(listed["recipient"][0]["priority"] == 75, "{listed}");
        self.mtactl("resume queue ranked.test/*").await?;
        assert_eq!(self.wait_for("ranked.test", 3).await?, ["operator", "reset", "bulk"]);
        Ok(())
    }

    /// Checks that each pause holds back only its own mail, until it ends.
    async fn check_pauses(&self) -> Result<()> {
        self.mtactl("resume queue job.test/*").await?;
        self.mtactl("resume queue user.test/*").await?;
        self.node.node.submit("other@job.test", "x-job: autumn\n").await?;
        assert_eq!(self.wait_for("job.test", 1).await?, ["other"]);
        self.mtactl("resume job autumn --tenant shop").await?;
        assert_eq!(self.wait_for("job.test", 3).await?.len(), 3);
        ensure!(self.received("user.test").is_empty(), "a paused user's mail was sent");
        self.mtactl("resume user ann").await?;
        assert_eq!(self.wait_for("user.test", 1).await?, ["reader"]);
        Ok(())
    }

    async fn check_revoked_user(&self) -> Result<()> {
        let server = self.node.node.listeners[0];
        user::log_in(server, "ann", 235).await?;
        user::log_in(server, "former", 535).await?;
        self.mtactl("user restore former").await?;
        user::log_in(server, "former", 235).await.map(drop)
    }

    /// Makes a REST request with the key that has this scope, and checks the response's status.
    async fn rest(&self, scope: &str, path: &str, options: &[&str], status: u16) -> Result<Value> {
        rest((self.rest_port, &self.notes.tokens[scope]), path, options, status).await
    }

    /// Checks that the webhook gets its backlog, and that the deliveries by this tree have what the
    /// release has stored with their injections.
    async fn check_events(&self) -> Result<()> {
        let endpoint = Endpoint::start(200).await?;
        self.rest("read", "/webhooks", &[], 403).await?;
        self.rest("webhooks", "/events/message", &[], 403).await?;
        let change = json!({"url": endpoint.url()}).to_string();
        self.rest("webhooks", "/webhooks/events", &["-X", "PATCH", "--json", &change], 200).await?;
        self.mtactl("webhook update events --tenant shop --enable").await?;

        let id = &self.notes.transmission_id;
        let by_request = |to: &str, seat: u8, tags: &[&str]| {
            json!({"recipient": to, "metadata": {"order": 7, "seat": seat}, "tags": tags,
                   "transmission_id": id, "job": "autumn", "transactional": true})
        };
        for expected in [
            by_request("first@job.test", 1, &["red", "new"]),
            by_request("second@job.test", 2, &["blue"]),
            json!({"recipient": "reader@user.test", "metadata": {"by": "smtp"}, "tags": ["green"]}),
            json!({"recipient": "bob@late.test", "metadata": {"order": 7}, "tags": []}),
        ] {
            for kind in ["injection", "delivery"] {
                let is_wanted =
                    |it: &Value| it["type"] == kind && it["recipient"] == expected["recipient"];
                let posted = async || endpoint.events(200).into_iter().find(is_wanted);
                let event = eventually(&format!("the {kind} of {expected}"), posted).await?;
                assert_eq!(differences(kind, &expected, &event), [""; 0]);
                let page = self.rest("read", "/events/message", &[], 200).await?;
                ensure!(items(&page["items"]).any(|it| *it == event), "{event} is not in {page}");
            }
        }
        for post in endpoint.posts() {
            ensure!(post.is_signed_with(&self.notes.webhook_secret)?, "{:?}", post.headers);
        }
        Ok(())
    }

    /// Undoing the import releases only the address that has no other entry.
    async fn check_import(&self) -> Result<()> {
        let undo = format!("suppress remove --tenant shop --import {}", self.notes.import_id);
        assert_eq!(self.mtactl(&undo).await?["removed"], 2);
        let left = self.mtactl("suppress list --tenant shop").await?.to_string();
        ensure!(left.contains("both@") && !left.contains("imported@"), "{left}");
        Ok(())
    }

    /// Checks that the backlog stays postponed until its controller is removed.
    async fn check_shaping(&self) -> Result<()> {
        let line = format!("list --queue {PROVIDER}/*");
        let queued = items(&self.notes.shown[&line]["recipient"]).count();
        self.mtactl("resume queue *.shaped.test/*").await?;
        shaping::wait_until_postponed(self.node, PROVIDER).await?;
        self.mtactl(&format!("reset shaping {PROVIDER}")).await?;
        assert_eq!(self.wait_for(PROVIDER, queued).await?.len(), queued);
        Ok(())
    }
}
