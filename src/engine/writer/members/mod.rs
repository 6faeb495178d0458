//! The connections of members, and the hand-over of the volume to one of them.

pub(crate) mod connections;
pub(crate) mod hand_over;
