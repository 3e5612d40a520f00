//! Tests how a scan treats changed, broken, emptied and duplicate files.

use super::*;

fn filter(name: &str) -> String {
    format!(
        "apiVersion: sluice.dev/v1alpha1\nkind: XdpFilter\nmetadata: {{name: {name}}}\nspec: {{interfaces: {{names: [eth0]}}, rules: []}}\n"
    )
}

fn names(desired: &Desired) -> Vec<&str> {
    desired.objects.keys().map(|key| key.name.as_str()).collect()
}

#[test]
fn a_file_that_breaks_keeps_its_last_good_objects() {
    let place = tempfile::tempdir().expect("a directory");
    let file = place.path().join("a.yaml");
    fs::write(&file, filter("edge")).expect("written");
    let mut directory = Directory::new(place.path());
    assert_eq!(names(&directory.read().expect("listed")), ["edge"]);
    fs::write(&file, "kind: [broken").expect("written");
    let broken = directory.read().expect("listed");
    assert_eq!(names(&broken), ["edge"]);
    assert_eq!(broken.problems.len(), 1);
    fs::write(&file, filter("core")).expect("written");
    let mended = directory.read().expect("listed");
    assert_eq!((names(&mended), mended.problems.len()), (vec!["core"], 0));
    fs::remove_file(&file).expect("removed");
    assert!(directory.read().expect("listed").objects.is_empty());
}

#[test]
fn a_file_that_is_broken_at_startup_blocks_deletions() {
    let place = tempfile::tempdir().expect("a directory");
    let (old, new) = (place.path().join("old.yaml"), place.path().join("new.yaml"));
    fs::write(&old, "kind: [broken").expect("written");
    let mut directory = Directory::new(place.path());
    let blocked = directory.read_for_status().expect("listed");
    assert!(blocked.partial && blocked.problems[1].message.contains("all deletions wait"));
    fs::write(&old, filter("edge")).expect("written");
    assert!(!directory.read().expect("listed").partial);
    fs::write(&old, "kind: [broken").expect("written");
    fs::write(&new, "kind: [broken").expect("written");
    assert!(!directory.read().expect("listed").partial, "their last good readings are known");
}

#[test]
fn the_fleet_is_default_without_a_file_and_unknown_with_a_broken_one() {
    let place = tempfile::tempdir().expect("a directory");
    let file = place.path().join(FLEET_FILE);
    fs::write(&file, "failsafe: [broken").expect("written");
    let mut directory = Directory::new(place.path());
    assert_eq!(directory.read().expect("listed").fleet, None);
    fs::remove_file(&file).expect("removed");
    assert_eq!(directory.read().expect("listed").fleet, Some(Fleet::default()));
}

#[test]
fn a_duplicate_object_is_reported_with_both_files() {
    let place = tempfile::tempdir().expect("a directory");
    fs::write(place.path().join("a.yaml"), filter("edge")).expect("written");
    fs::write(place.path().join("b.yaml"), filter("edge")).expect("written");
    let desired = Directory::new(place.path()).read().expect("listed");
    assert_eq!(desired.objects.len(), 1);
    let problem = desired.problems[0].to_string();
    assert!(problem.contains("b.yaml") && problem.contains("a.yaml"), "{problem}");
}

#[test]
fn large_files_and_links_to_themselves_are_reported_and_not_followed() {
    let place = tempfile::tempdir().expect("a directory");
    fs::write(place.path().join("big.yaml"), vec![b'#'; 10 << 20]).expect("written");
    std::os::unix::fs::symlink("loop.yaml", place.path().join("loop.yaml")).expect("linked");
    let problems = Directory::new(place.path()).read().expect("listed").problems;
    assert!(problems[0].message.contains("10 MiB"), "{problems:?}");
    assert!(problems[1].message.contains("symbolic link loop"), "{problems:?}");
}

#[test]
fn an_emptied_file_keeps_its_objects_until_it_says_none() {
    let place = tempfile::tempdir().expect("a directory");
    let file = place.path().join("a.yaml");
    fs::write(&file, filter("edge")).expect("written");
    let mut directory = Directory::new(place.path());
    directory.read().expect("listed");
    for text in [
        "",
        "\n \n",
        "---\n",
        "null\n",
        "# Generated\n",
        "---\n# Source: a.yaml\n",
        "{apiVersion: v1, kind: List, items: []}\n",
    ] {
        fs::write(&file, text).expect("written");
        let desired = directory.read_for_status().expect("listed");
        assert_eq!(names(&desired), ["edge"], "{text:?}");
        assert!(desired.problems[0].message.starts_with("the file is empty"), "{text:?}");
    }
    fs::write(&file, "# none\n").expect("written");
    fs::write(place.path().join("new.yaml"), "").expect("written");
    let desired = directory.read_for_status().expect("listed");
    assert!(desired.objects.is_empty() && desired.problems.is_empty() && !desired.partial, "{desired:?}");
}

#[test]
fn a_file_that_is_empty_at_the_start_deletes_nothing() {
    let place = tempfile::tempdir().expect("a directory");
    for name in ["a.yaml", FLEET_FILE] {
        fs::write(place.path().join(name), "").expect("written");
    }
    let offline = Directory::new(place.path()).read().expect("listed");
    assert!(offline.partial && offline.fleet.is_none() && offline.problems.is_empty(), "{offline:?}");
}

#[test]
fn an_empty_placeholder_keeps_only_the_objects_that_this_process_never_read() {
    let place = tempfile::tempdir().expect("a directory");
    let (placeholder, other) = (place.path().join("a.yaml"), place.path().join("b.yaml"));
    fs::write(&placeholder, filter("earlier")).expect("written");
    fs::write(&other, filter("other")).expect("written");
    let mut index = sluice_index::Index::default();
    index.update(Arc::new(Directory::new(place.path()).read().expect("listed")));
    fs::write(&placeholder, "").expect("written");
    let mut restarted = Directory::new(place.path());
    index.update(Arc::new(restarted.read().expect("listed")));
    fs::remove_file(&other).expect("removed");
    index.update(Arc::new(restarted.read().expect("listed")));
    let kept: Vec<_> = index.state().entries.keys().map(|key| key.name.as_str()).collect();
    assert_eq!(kept, ["earlier"]);
}

#[test]
fn an_empty_placeholder_does_not_keep_a_mass_deletion_from_being_confirmed() {
    let place = tempfile::tempdir().expect("a directory");
    let many: Vec<_> = (0..20).map(|number| filter(&format!("f{number}"))).collect();
    fs::write(place.path().join("placeholder.yaml"), "").expect("written");
    fs::write(place.path().join("many.yaml"), many.join("---\n")).expect("written");
    let (mut directory, mut index) = (Directory::new(place.path()), sluice_index::Index::default());
    index.update(Arc::new(directory.read().expect("listed")));
    fs::remove_file(place.path().join("many.yaml")).expect("removed");
    index.update(Arc::new(directory.read().expect("listed")));
    assert_eq!(index.state().entries.len(), 20);
    assert!(index.confirm_mass_deletion());
    assert!(index.state().entries.is_empty());
}

#[test]
fn an_emptied_fleet_file_keeps_its_configuration() {
    let place = tempfile::tempdir().expect("a directory");
    let (file, mut directory) = (place.path().join(FLEET_FILE), Directory::new(place.path()));
    for (text, problems) in [("failsafe: {burst: 7}\n", 0), ("", 1), ("---\n# Generated\n", 1)] {
        fs::write(&file, text).expect("written");
        let desired = directory.read_for_status().expect("listed");
        assert_eq!((desired.fleet.expect("a fleet").failsafe.burst, desired.problems.len()), (7, problems));
    }
    fs::write(&file, "# none\n").expect("written");
    let desired = directory.read_for_status().expect("listed");
    assert_ne!(desired.fleet.expect("a fleet").failsafe.burst, 7);
}

/// Reads the directory as a newly started operator does.
fn restarted(place: &Path) -> Desired {
    Directory::with_history(place, place.join(".history")).read_for_status().expect("listed")
}

#[test]
fn an_emptied_policy_file_is_still_guarded_after_a_restart() {
    let place = tempfile::tempdir().expect("a directory");
    let write = |name: &str, text: &str| fs::write(place.path().join(name), text).expect("written");
    write("a.yaml", &filter("edge"));
    write("notes.yaml", "# This file never had objects.\n");
    assert!(!restarted(place.path()).partial);
    for text in
        ["{apiVersion: v1, kind: List, items: []}\n", "{apiVersion: v1, kind: Status}\n", "# Generated\n"]
    {
        write("a.yaml", text);
        let desired = restarted(place.path());
        assert!(desired.partial && desired.removed.is_empty(), "{text:?}");
        assert_eq!(desired.problems.len(), 1, "{desired:?}");
    }
    write("a.yaml", "# none\n");
    let desired = restarted(place.path());
    assert!(!desired.partial && desired.problems.is_empty(), "{desired:?}");
}

#[test]
fn an_emptied_list_or_fleet_file_is_still_guarded_after_a_restart() {
    let place = tempfile::tempdir().expect("a directory");
    let write = |name: &str, text: &str| fs::write(place.path().join(name), text).expect("written");
    let head = "apiVersion: sluice.dev/v1alpha1\nkind: XdpAddressSet\nmetadata: {name: bad}\n";
    write("set.yaml", &format!("{head}spec: {{files: [bad.txt]}}\n"));
    write("bad.txt", "192.0.2.7\n");
    write(FLEET_FILE, "failsafe: {burst: 7}\n");
    assert!(restarted(place.path()).problems.is_empty());
    write("bad.txt", "# Generated\n");
    write(FLEET_FILE, "# Generated\n");
    let desired = restarted(place.path());
    assert!(desired.fleet.is_none() && desired.lists.values().all(|list| list.good.is_none()));
    assert_eq!(desired.problems.len(), 2, "{desired:?}");
}

#[test]
fn a_backup_copy_does_not_take_over() {
    let place = tempfile::tempdir().expect("a directory");
    let write = |name: &str, text: &str| fs::write(place.path().join(name), text).expect("written");
    write("edge.yaml", &filter("edge"));
    let mut directory = Directory::with_history(place.path(), place.path().join(".history"));
    let active = directory.read().expect("listed").objects;
    write("edge-old.yaml", &filter("edge").replace("eth0", "eth1"));
    for desired in [directory.read().expect("listed"), restarted(place.path())] {
        assert_eq!(desired.objects, active);
        assert!(desired.problems[0].place.ends_with("edge-old.yaml"), "{desired:?}");
    }
    write("edge.yaml", "kind: [broken");
    let broken = restarted(place.path());
    assert!(broken.partial && broken.objects.is_empty(), "{broken:?}");
    fs::remove_file(place.path().join("edge.yaml")).expect("removed");
    assert_eq!(names(&restarted(place.path())), ["edge"]);
}

#[test]
fn a_deletion_waits_while_a_new_file_is_invalid() {
    let place = tempfile::tempdir().expect("a directory");
    let (old, new) = (place.path().join("old.yaml"), place.path().join("new.yaml"));
    fs::write(&old, filter("old")).expect("written");
    let mut directory = Directory::new(place.path());
    directory.read().expect("listed");
    fs::remove_file(&old).expect("removed");
    for (right, wrong) in [("rules", "rulez"), ("[]", "["), ("XdpFilter", "XdpFiltr"), (".dev", ".de")] {
        fs::write(&new, filter("new").replace(right, wrong)).expect("written");
        let desired = directory.read().expect("listed");
        assert_eq!(names(&desired), ["old"], "{wrong}");
        assert!(desired.problems.iter().any(|problem| problem.place == "the deletion of XdpFilter/old"));
    }
    fs::write(&new, filter("new")).expect("written");
    let desired = directory.read().expect("listed");
    assert_eq!((names(&desired), desired.problems.len()), (vec!["new"], 0));
}
