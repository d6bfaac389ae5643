//! The nodes: their state, their load, what fills each disk, and the findings about each.

use askama::Template;
use convoy_admin::calls::{Admin, Machines};
use convoy_proto::admin::{
    ClusterMember, ClusterStatusRequest, HealthFinding, NodeOverview, OverviewRequest,
};
use convoy_proto::format::age;
use convoy_proto::machine::{Disk, ListMachinesRequest, Machine};

use super::health;
use crate::context::Context;
use crate::figures::Figure as _;
use crate::frame::{Frame, MENU};
use crate::notice::Loaded;
use crate::response::{self, Response};
use crate::{assets, causes, links};

const MAX_CONTENTS: usize = 4;

#[derive(Template)]
#[template(path = "nodes.html")]
struct NodesPage {
    frame: Frame,
    nodes: Loaded<Vec<Node>>,
}

struct Node {
    overview: NodeOverview,
    /// Whether `overview` has complete figures.
    has_figures: bool,
    member: ClusterMember,
    findings: Vec<HealthFinding>,
    /// Empty if the node has sent no report.
    machine: Machine,
}

impl Node {
    fn disk(&self) -> Option<&Disk> {
        self.machine.report.as_ref()?.disk.as_ref()
    }

    /// An estimate of the time until the disk takes no more mail, if it is filling.
    fn time_left(&self) -> Option<String> {
        self.disk()?.full_in_s.map(age)
    }
}

pub(crate) async fn page(context: &Context) -> Response {
    let nodes = load(context).await;
    response::html(&NodesPage { frame: Frame::new(context, "nodes"), nodes })
}

async fn load(context: &Context) -> Loaded<Vec<Node>> {
    let (overview, status, machines) = tokio::join!(
        context.read(Admin::overview, OverviewRequest {}),
        context.read(Admin::cluster_status, ClusterStatusRequest {}),
        context.read(Machines::list, ListMachinesRequest {}),
    );
    // The page matters most in an outage, so it does without the details that it cannot get.
    let (overview, status) = (overview?, status.unwrap_or_default());
    let machines = machines.unwrap_or_default();
    let node = |own: &NodeOverview| {
        let member = status.members.iter().find(|member| member.node == own.id);
        let machine = machines.machines.iter().find(|machine| machine.node == own.id);
        let findings = overview.all_findings.iter().filter(|it| causes::is_of_node(it, own.id));
        Node {
            overview: own.clone(),
            has_figures: !overview.missing.contains(&own.name),
            member: member.cloned().unwrap_or_default(),
            findings: findings.cloned().collect(),
            machine: machine.cloned().unwrap_or_default(),
        }
    };
    Ok(overview.nodes.iter().map(node).collect())
}
