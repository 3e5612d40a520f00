//! Tests the values for Services and for announcing VIPs.

use serde_json::{Value, json};

use super::{find, render};

fn variable(settings: &[&str], kind: &str, workload: &str, name: &str) -> Option<String> {
    let objects = render(settings).unwrap();
    let container = &find(&objects, kind, workload)["spec"]["template"]["spec"]["containers"][0];
    let found = container["env"].as_array().unwrap().iter().find(|variable| variable["name"] == name)?;
    Some(found["value"].as_str().unwrap().to_owned())
}

mod slow {
    use super::*;

    #[test]
    fn service_values_reach_the_operator_as_variables() {
        let operator = |settings: &[&str], name| variable(settings, "StatefulSet", "sluice-operator", name);
        for (field, name, value) in [
            ("default", "SLUICE_DEFAULT_LOAD_BALANCER", json!(true)),
            ("nodeSelector", "SLUICE_SERVICE_NODE_SELECTOR", json!({"matchLabels": {"role": "edge"}})),
            ("interfaces", "SLUICE_SERVICE_INTERFACES", json!({"names": ["eth0"]})),
        ] {
            assert_eq!(operator(&[], name), None);
            let text = operator(&[&format!("services.{field}={value}")], name).unwrap();
            assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), value);
        }
        assert!(render(&[r#"services.nodeSelector={"role": "edge"}"#]).is_err(), "labels need matchLabels");
    }

    #[test]
    fn switches_reach_the_agent_as_flags() {
        let has_flag = |settings: &[&str], flag: &str| {
            let objects = render(settings).unwrap();
            let pod = &find(&objects, "DaemonSet", "sluice-agent")["spec"]["template"]["spec"];
            pod["containers"][0]["args"].as_array().unwrap().contains(&json!(flag))
        };
        for (setting, flag) in [
            ("agent.layer2=false", "--no-layer2"),
            ("agent.arpBursts=true", "--arp-bursts"),
            ("agent.logDrops=true", "--log-drops"),
        ] {
            assert!(!has_flag(&[], flag), "{flag}");
            assert!(has_flag(&[setting], flag), "{flag}");
        }
    }

    #[test]
    fn the_route_table_reaches_the_agent_as_a_variable() {
        let agent = |settings: &[&str], name| variable(settings, "DaemonSet", "sluice-agent", name);
        assert_eq!(agent(&[], "SLUICE_ROUTE_TABLE").unwrap(), "5353");
        for table in ["0", "4000000000"] {
            assert_eq!(agent(&[&format!("agent.routeTable={table}")], "SLUICE_ROUTE_TABLE").unwrap(), table);
        }
        assert!(render(&["agent.routeTable=254"]).is_err(), "the main table is not the agent's");
    }
}
