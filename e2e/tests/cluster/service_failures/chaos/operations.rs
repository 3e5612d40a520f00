//! The events that change objects and pods.

use super::history::{Event, Network, Object};
use super::journal::State;
use super::journal::Wanted::{Blocked, Either, Open};
use super::manifests::{
    self, BACKUP, COMMITTED, DATABASE, EDITED, LISTED, Repository, SECOND_PORT, STAGED, VISITED,
};
use super::world::World;

impl World {
    /// Returns false for any other event. `wait` passes the time until the event is undone.
    pub fn operate(&self, event: Event, wait: impl Fn()) -> bool {
        let repository = self.repository();
        match event {
            Event::Edit(Object::Peer)
            | Event::Mistype(Object::Peer)
            | Event::Rename(Object::Peer)
            | Event::Conflict(Object::Peer)
                if repository.network == Network::Arp => {}
            Event::ToggleService(name) if self.kubectl("get services --output=name").contains(name) => {
                self.journal.retire(name, None);
                self.delete(&[repository.service(name)]);
            }
            Event::ToggleService(name) => self.apply(&[repository.service(name)]),
            Event::Edit(object) => self.edit(object),
            Event::Rename(object) => self.rename(object),
            Event::Mistype(object) => {
                let mistype = || {
                    self.apply(&[repository.mistyped(object)]);
                    wait();
                    self.apply(&[repository.get(object)]);
                };
                if object == Object::Filter {
                    self.journal.during(State::FilterMistyped, mistype)
                } else {
                    mistype()
                }
            }
            Event::Conflict(object) => {
                self.apply(&[repository.rival(object)]);
                wait();
                self.delete(&[repository.rival(object)]);
            }
            Event::Prune { is_reversed } => {
                self.journal.during(State::Pruned, || self.prune(&repository, is_reversed, wait))
            }
            Event::Visit => {
                let visitor = [manifests::filter("visitor", "Pass", &[VISITED])];
                self.journal.intend(&[(VISITED, Open)], || self.apply(&visitor));
                wait();
                self.journal.intend(&[(VISITED, Blocked)], || self.delete(&visitor));
            }
            Event::Commit => {
                self.journal.intend(&[(COMMITTED, Blocked)], || self.apply(&manifests::commit()));
                wait();
                self.journal.intend(&[(COMMITTED, Open)], || self.delete(&manifests::commit()));
            }
            Event::Scale(replicas) => {
                _ = self.kubectl(&format!("scale deployment/web --replicas={replicas}"))
            }
            Event::Roll => _ = self.kubectl("rollout restart deployment/web"),
            _ => return false,
        }
        true
    }

    fn edit(&self, object: Object) {
        self.repository.lock().unwrap().edits[object as usize] += 1;
        let repository = self.repository();
        let apply = || self.apply(&[repository.get(object)]);
        match (object, repository.is_edited(object)) {
            (Object::Filter, is_edited) => {
                self.journal.intend(&[(EDITED, if is_edited { Blocked } else { Open })], apply)
            }
            (Object::Service, false) => {
                self.journal.retire("shop", Some(SECOND_PORT));
                apply();
            }
            _ => apply(),
        }
    }

    /// Applies the new object before it prunes the old one, as Flux and Argo CD do.
    fn rename(&self, object: Object) {
        let old = self.repository().get(object);
        self.repository.lock().unwrap().renames[object as usize] += 1;
        let repository = self.repository();
        let user = (object == Object::Set).then(|| repository.get(Object::Filter));
        self.apply(&Vec::from_iter([repository.get(object)].into_iter().chain(user)));
        self.delete(&[old]);
    }

    /// The port of the Pass filter must stay open, whether the guard holds the deletion or not.
    fn prune(&self, repository: &Repository, is_reversed: bool, wait: impl Fn()) {
        let mut blocked = vec![STAGED, LISTED, DATABASE];
        blocked.extend(repository.is_edited(Object::Filter).then_some(EDITED));
        let ports = |wanted| Vec::from_iter(blocked.iter().map(|port| (*port, wanted)));
        let mut objects = repository.prunable();
        if is_reversed {
            objects.reverse();
        }
        // The port closes between the two deletions if the Pass filter goes first.
        let backup = (BACKUP, if is_reversed { Open } else { Either });
        self.journal.intend(&[ports(Either), vec![backup]].concat(), || self.delete(&objects));
        self.journal.intend(&[(BACKUP, Open)], || ());
        wait();
        self.journal.intend(&ports(Blocked), || self.apply(&repository.prunable()));
    }
}
