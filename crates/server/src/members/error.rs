//! The reasons why a node can't be part of its cluster.

use palisade_core::ids::WallTime;
use palisade_proto::convert::common::wall_time;

/// The reason why this node can't be part of the cluster. A restart doesn't help.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    #[error(
        "{peer} at {address} has another list of initial members ({theirs}) than this node ({ours}); start every node \
         with the same list"
    )]
    OtherList { peer: String, address: String, theirs: String, ours: String },
    #[error(
        "could not bootstrap the cluster, because {peer} at {address} has no data and may only join, since its --members \
         lack its own name. If a cluster exists, start this node with --join. To create one, correct {peer}, and start all \
         nodes again"
    )]
    OnlyJoins { peer: String, address: String },
    #[error(
        "{peer} was started with another cluster key than this node; start every node with a copy of the same file"
    )]
    OtherKey { peer: String },
    #[error("the node at {address} is {found:?}, not {peer:?}; correct the list of initial members")]
    OtherNode { peer: String, address: String, found: String },
    #[error(
        "the data directory is an old copy: its log ends at entry {end}, but this node has acknowledged entry {confirmed}. \
         Move the directory away and start the node with --join; it then joins as a new node. If most nodes were restored from \
         copies, stop all nodes instead, and start them together"
    )]
    OldDisk { end: u64, confirmed: u64 },
    #[error(
        "this node belongs to an earlier incarnation of the cluster: its data is from the bootstrap at {}, but {peer} \
         belongs to the one at {}. Keep the data directory, which may be the last copy. If the new cluster is a mistake, \
         stop its nodes and start this one again. Otherwise start this node with --join and another, empty directory",
        wall_time(*ours), wall_time(*theirs)
    )]
    OldIncarnation { peer: String, ours: WallTime, theirs: WallTime },
    #[error(
        "this node has created a second cluster, while the first one still runs with {peer} as its leader. Both may have granted \
         the same locks. Move this node's data directory away and start it with --join; it then joins as a new node"
    )]
    SecondCluster { peer: String },
    /// The leader has refused this node's `Join` with this message, or would do so.
    #[error("{0}")]
    Refused(String),
}
