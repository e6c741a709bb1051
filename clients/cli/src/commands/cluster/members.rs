//! Lists cluster members, resolves them by name or ID, and builds the command that starts a new member.

use std::net::IpAddr;
use std::time::Duration;

use coracle_client::api::{Member, MemberAdd, MemberState, Role};
use coracle_client::{Coracle, Error, quote};

use crate::commands::cluster::lowercase_name;
use crate::support::connection::Connection;
use crate::support::exit::{Failure, NOT_FOUND};

/// The number of URLs in a printed `serve --join` command. One that responds is enough.
const MAX_JOIN_URLS: usize = 3;
/// A learner that lags by at most this many log entries counts as caught up. Under load, every member lags a little.
const CAUGHT_UP_LAG: u64 = 1000;
/// The timeout of the additional request to the leader.
const LEADER_QUERY_TIMEOUT: Duration = Duration::from_secs(3);

pub async fn list(connection: &Connection) -> Result<(), Failure> {
    let members = members_from_leader(connection, &connection.client()?).await?;
    let head = ["ID", "NAME", "ROLE", "LEADER", "STATE", "CLIENTS", "PEERS", "CHANGE"];
    connection.output().list(&members, &head, |m| {
        let leader = if m.leader { "leader" } else { "" };
        vec![
            m.id.clone(),
            m.name.clone(),
            lowercase_name(&m.role),
            leader.to_owned(),
            lowercase_name(&m.state),
            m.client_url.clone(),
            m.peer.clone(),
            describe_change(m, &members),
        ]
    })
}

/// Describes the membership change that is in progress for `member`. Empty if there is none.
pub fn describe_change(member: &Member, members: &[Member]) -> String {
    let last = members.iter().find(|m| m.leader).and_then(|leader| leader.matched_index);
    match (member.change, member.matched_index, last) {
        (Some(change), ..) => lowercase_name(&change),
        (None, None, Some(_)) if member.role == Role::Learner => "not started yet".to_owned(),
        (None, Some(matched), Some(last))
            if member.role == Role::Learner && matched + CAUGHT_UP_LAG < last =>
        {
            format!("has {matched} of {last}")
        }
        _ => String::new(),
    }
}

/// Lists the members, from the leader if it is reachable: only the leader knows each member's replication progress.
pub async fn members_from_leader(connection: &Connection, client: &Coracle) -> Result<Vec<Member>, Error> {
    let members = client.cluster().members().await?;
    let leader = members.iter().find(|member| member.leader && member.matched_index.is_none());
    if let Some(leader) = leader.filter(|leader| !leader.client_url.is_empty())
        && let Ok(client) = connection.client_for_node(&leader.client_url, LEADER_QUERY_TIMEOUT)
        && let Ok(known) = client.cluster().members().await
        && known.iter().any(|member| member.leader && member.id == leader.id)
    {
        return Ok(known);
    }
    Ok(members)
}

/// Resolves a member's name or ID to its ID.
pub async fn resolve_id(connection: &Connection, client: &Coracle, named: &str) -> Result<String, Failure> {
    if connection.curl {
        // With --curl, names are resolved by `script::MEMBER`, so this is an ID.
        return Ok(named.to_owned());
    }
    let members = client.cluster().members().await?;
    find_member(&members, named)?.map(|member| member.id.clone()).ok_or_else(|| member_not_found(named))
}

pub fn member_not_found(named: &str) -> Failure {
    report!("coracle: no such member member={named:?}");
    Failure::Exit(NOT_FOUND)
}

/// Finds a member by ID, name or `id:ID`. Fails if `named` is both one member's ID and another member's name.
pub fn find_member<'a>(members: &'a [Member], named: &str) -> Result<Option<&'a Member>, Failure> {
    let by_id = |id: &str| members.iter().find(|member| member.id == id);
    let by_name = members.iter().find(|member| member.name == named);
    match (by_id(named), by_name) {
        (Some(id), Some(name)) if id.id != name.id => Err(Failure::Usage(format!(
            "ambiguous member: {named} is the id of member {:?} and the name of member {}; specify id:{} or id:{}",
            id.name, name.id, id.id, name.id
        ))),
        (found, by_name) => Ok(found.or(by_name).or_else(|| by_id(named.strip_prefix("id:")?))),
    }
}

/// Builds the `serve --join` command to run on a new member's machine.
pub fn join_command(connection: &Connection, members: &[Member]) -> String {
    let is_near = |url: &str| {
        let host =
            url.split("://").last().and_then(|rest| rest.rsplit_once(':')).map_or(url, |(host, _)| host);
        host == "localhost" || parse_ip(host).is_some_and(|ip| ip.is_loopback())
    };
    let up = members.iter().filter(|m| m.state != MemberState::Down && !m.client_url.is_empty());
    let mut urls: Vec<&str> = up.map(|member| member.client_url.as_str()).collect();
    // Another machine cannot use a loopback address. If all are loopback, the whole cluster is on this machine.
    if urls.iter().any(|url| !is_near(url)) {
        urls.retain(|url| !is_near(url));
    }
    urls.truncate(MAX_JOIN_URLS);
    let urls = if urls.is_empty() { connection.url.clone() } else { urls.join(",") };
    let token = if connection.credentials.is_for_cluster() { " --join-token-file admin.token" } else { "" };
    format!("coracle serve --join {}{token}", quote(&urls))
}

/// Builds the `serve --join` command for `new`, including its name and addresses.
pub fn join_command_for(connection: &Connection, members: &[Member], new: &MemberAdd) -> String {
    let others: Vec<Member> = members.iter().filter(|member| member.name != new.name).cloned().collect();
    let addresses = address_flags(&new.peer, &new.client_url);
    format!("{} --name {}{addresses}", join_command(connection, &others), quote(&new.name))
}

/// Returns the flags of `serve` for a member with these addresses, each with a space before it.
pub fn address_flags(peer: &str, client_url: &str) -> String {
    let client = client_url.split("://").last().unwrap_or_default().trim_end_matches('/');
    let listen = |at: &str, flag: &str, advertise: &str, advertised: &str| match at.rsplit_once(':') {
        Some((host, _)) if parse_ip(host).is_some() => format!(" --{flag} {}", quote(at)),
        Some((_, port)) => format!(" --{flag} 0.0.0.0:{} --{advertise} {}", quote(port), quote(advertised)),
        None => format!(" --{advertise} {}", quote(advertised)),
    };
    listen(client, "listen", "advertise-url", client_url)
        + &listen(peer, "peer-listen", "advertise-peer", peer)
}

fn parse_ip(host: &str) -> Option<IpAddr> {
    host.trim_start_matches('[').trim_end_matches(']').parse().ok()
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    fn member(id: &str, name: &str, host: &str) -> Member {
        let json = serde_json::json!({
            "id": id, "name": name, "peer": format!("{host}:7071"), "client_url": format!("http://{host}:7070"),
            "role": "voter",
        });
        serde_json::from_value(json).unwrap()
    }

    fn connection() -> Connection {
        crate::args::Args::parse_from(["coracle", "version"]).connection
    }

    #[test]
    fn ambiguous_name_is_rejected() {
        let members = [member("1", "0", "h"), member("2", "1", "h"), member("3", "2", "h")];
        let picked = |named| find_member(&members, named).map(|member| member.unwrap().name.clone());
        assert_eq!(picked("0").unwrap(), "0");
        assert_eq!(picked("3").unwrap(), "2");
        assert_eq!(picked("id:1").unwrap(), "0");
        let Err(Failure::Usage(refused)) = picked("1") else { panic!() };
        assert!(refused.contains("id of member \"0\" and the name of member 2"), "{refused}");
        assert!(find_member(&members, "7").unwrap().is_none());
    }

    #[test]
    fn join_command_avoids_loopback_urls() {
        let members = [member("1", "n1", "127.0.0.1"), member("2", "n2", "10.0.0.2")];
        assert_eq!(join_command(&connection(), &members), "coracle serve --join http://10.0.0.2:7070");
        assert_eq!(join_command(&connection(), &members[..1]), "coracle serve --join http://127.0.0.1:7070");
        let new =
            MemberAdd { name: "n 4".into(), peer: "10.0.0.4:1".into(), client_url: "http://db4:2".into() };
        assert_eq!(
            join_command_for(&connection(), &members, &new),
            "coracle serve --join http://10.0.0.2:7070 --name 'n 4' --listen 0.0.0.0:2 --advertise-url http://db4:2 \
             --peer-listen 10.0.0.4:1"
        );
    }
}
