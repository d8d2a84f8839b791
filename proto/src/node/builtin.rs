//! The planes that every node has. They cost nothing until they are used.

use alloc::sync::Arc;

use super::Config;
use crate::bus::mesh::BusPlane;
use crate::exchange::Exchange;
use crate::identity::MeshId;
use crate::mesh::{MeshPlane, View};
use crate::replica::plane::ReplicaPlane;
use crate::rpc::Rpc;

planes! {
    /// Net's own planes.
    #[derive(Debug)]
    pub struct Builtin, commands BuiltinCommand, events BuiltinEvent;
    1 bus: BusPlane,
    2 mesh: MeshPlane,
    3 rpc: Rpc,
    4 exchange: Exchange,
    5 replica: ReplicaPlane,
}

impl Builtin {
    /// Those of the node that `config` makes. Whoever holds `view` sees what it learns of its mesh.
    pub fn of(config: &Config, view: Arc<dyn View>) -> Self {
        let (me, life) = (config.identity.id(), config.incarnation);
        // The one that is dialled with. A node without any does not start.
        let mesh = config.meshes.last().map_or(MeshId([0; 32]), |mesh| mesh.id);
        let calls = usize::try_from(config.window_pool.saturating_mul(16)).unwrap_or(usize::MAX);
        // Nobody else can sign this.
        let secret = config.identity.sign("net bus files", &me.0);
        let secret = secret.first_chunk().copied().map_or(0, u64::from_le_bytes);
        Self::new(
            BusPlane::new(me, life.epoch).hiding(secret),
            MeshPlane::new(config.identity.clone(), life, mesh, view).showing(config.grant.clone()),
            Rpc::new(me, life).with_room(calls),
            Exchange::new(me),
            ReplicaPlane::new(me),
        )
    }
}
