//! Backs up the API server's contents, and loses or restores them.

use std::path::PathBuf;

use sluice_testkit::process::run;

use super::world::{Filters, World};

const DATASTORE: [&str; 2] = ["etcd", "kube-apiserver"];

pub struct Backup {
    secrets: String,
    etcd: PathBuf,
    filters: Filters,
}

impl World {
    pub fn back_up(&self) -> Backup {
        let etcd = tempfile::tempdir_in(self.server.directory.path()).unwrap().keep().join("etcd");
        let secrets = self.kubectl("get secrets -o=yaml");
        self.without_datastore(|live| run("cp", &["-a", live, etcd.to_str().unwrap()]).map(drop));
        Backup { secrets, etcd, filters: self.applied.clone() }
    }

    pub fn restore_secrets(&self, backup: &Backup) {
        self.kubectl("delete secrets --all");
        self.server.create(&backup.secrets);
    }

    pub fn restore_datastore(&mut self, backup: &Backup) {
        self.without_datastore(|live| {
            std::fs::remove_dir_all(live)?;
            run("cp", &["-a", backup.etcd.to_str().unwrap(), live]).map(drop)
        });
        self.applied = backup.filters.clone();
        self.shorten_lease();
    }

    /// Restores etcd under the running operator, which then restarts.
    pub fn restore_live_datastore(&mut self, backup: &Backup) {
        // Only a renewal after the snapshot can show the restore.
        let renewal = || self.kubectl("get lease sluice-operator -o=jsonpath={.spec.renewTime}");
        let before = renewal();
        self.wait("the Lease is renewed", || renewal() != before);
        self.restore_datastore(backup);
        self.restart_container_after_exit();
    }

    /// Leaves what a new cluster has after the chart's install.
    pub fn lose_all_objects(&mut self) {
        self.kubectl("delete secrets,leases,configmaps,xdpfilters,xdpnodes,services,xdploadbalancers --all");
        self.applied.clear();
    }

    /// `work` gets the path of etcd's data.
    fn without_datastore(&self, work: impl FnOnce(&str) -> anyhow::Result<()>) {
        let cluster = &self.server.cluster;
        cluster.script("control-plane.sh", &[&["stop"], &DATASTORE[..]].concat()).unwrap();
        work(cluster.state().join("etcd").to_str().unwrap()).unwrap();
        cluster.script("control-plane.sh", &[&["start"], &DATASTORE[..]].concat()).unwrap();
    }
}
