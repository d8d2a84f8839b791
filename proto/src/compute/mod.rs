//! Programs that live in the mesh and not on one machine.
//!
//! Here live daemons: state that reacts to events, how it moves, and where to. They stand on what keeps data. What any plane below needs
//! does not belong here, nor does the code of applications: machines only say when it is to run.

pub mod daemon;
pub mod handover;
pub mod placement;
pub mod standby;
