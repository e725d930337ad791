//! Shows locks, runs and progress in a terminal, and asks its user. Several commands share each of these modules.

pub(crate) mod columns;
pub(crate) mod confirm;
pub(crate) mod group;
pub(crate) mod incident_details;
pub(crate) mod names;
pub(crate) mod repeat;
pub(crate) mod runs;
pub(crate) mod status_line;
pub(crate) mod svg;
pub(crate) mod terminal;
pub(crate) mod view;
