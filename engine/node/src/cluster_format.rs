//! `highwater cluster format`: makes a data directory one of a cluster, and that of a node alone the one of
//! a cluster's only node. What is in its file `cluster.toml` changes only with `cluster recover`.

use std::net::{IpAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};

use clap::Args;
use highwater_base::{ClusterId, NodeId};
use highwater_cli::RunningCluster;
use highwater_cli::arguments::Connect;
use highwater_gossip::discovery::Voter;
use highwater_reactor::OsBootDisk;
use highwater_store::Superblock;

use crate::boot::BootError;
use crate::cluster_file::ClusterFile;
use crate::formatting;
use crate::own_address::client_address;

/// With fewer the loss of one node would stop a cluster, with more each change waits for more disks.
const VOTERS_ALLOWED: [usize; 2] = [1, 3];

/// Flags of `highwater cluster format`.
#[derive(Debug, Args)]
pub struct FormatArgs {
    /// Data directory; created if absent. A standalone node's directory keeps its data and becomes a
    /// cluster of one.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Identity of this node: one of those in --voters, or a new one that joins them and gives --address.
    #[arg(long, value_name = "ID")]
    node_id: i32,
    /// Where this node listens for other nodes, if it is not a voter.
    #[arg(long, value_name = "HOST:PORT", value_parser = crate::configuration::peer_address)]
    address: Option<String>,
    /// The same for all nodes of the cluster; `highwater cluster random-id` makes one.
    #[arg(long, value_name = "ID", value_parser = cluster_id, allow_hyphen_values = true)]
    cluster_id: ClusterId,
    /// The metadata voters, one or three, with the addresses where they listen for other nodes.
    #[arg(
        long,
        value_name = "ID@HOST:PORT",
        value_delimiter = ',',
        value_parser = voter, required = true
    )]
    voters: Vec<Voter>,
}

/// Flags of `highwater cluster join`.
#[derive(Debug, Args)]
pub struct JoinArgs {
    #[command(flatten)]
    connect: Connect,
    /// Empty data directory; created if absent.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Identity of this node: one that the cluster does not have.
    #[arg(long, value_name = "ID",
        value_parser = clap::value_parser!(i32).range(0..i64::from(NodeId::LIMIT)))]
    node_id: i32,
    /// Where this node listens for the others.
    #[arg(long, value_name = "HOST:PORT", value_parser = crate::configuration::peer_address)]
    address: String,
}

fn voter(text: &str) -> Result<Voter, String> {
    let wrong =
        || format!("{text:?} is not a voter; allowed is ID@HOST:PORT, as in 1@10.0.0.1:9093");
    let (id, address) = text.split_once('@').ok_or_else(wrong)?;
    let node_id: i32 = id.trim().parse().map_err(|_| wrong())?;
    let address = crate::configuration::peer_address(address).map_err(|_| wrong())?;
    if !(0..NodeId::LIMIT).contains(&node_id) {
        return Err(wrong());
    }
    Ok(Voter {
        node_id,
        address,
        disk: None,
    })
}

fn cluster_id(text: &str) -> Result<ClusterId, String> {
    let allowed = "allowed are 22 characters as `highwater cluster random-id` prints them";
    ClusterId::parse(text).ok_or_else(|| format!("{text:?} is not a cluster id; {allowed}"))
}

fn check(voters: &[Voter], node_id: i32, address: Option<&str>) -> Result<(), String> {
    let ids: Vec<i32> = voters.iter().map(|voter| voter.node_id).collect();
    if !VOTERS_ALLOWED.contains(&ids.len()) {
        return Err(format!(
            "--voters names {} nodes; allowed is one, or three",
            ids.len()
        ));
    }
    if let Some(twice) = ids
        .iter()
        .enumerate()
        .find(|(at, id)| ids[..*at].contains(id))
    {
        return Err(format!("--voters names node {} twice", twice.1));
    }
    let of_joiner = address.filter(|_| !ids.contains(&node_id));
    check_addresses(voters.iter().map(|it| &it.address[..]).chain(of_joiner))?;
    match (ids.contains(&node_id), address) {
        (true, None) | (false, Some(_)) => Ok(()),
        (true, Some(_)) => Err(format!(
            "--address is only for a node that is not a voter; node {node_id} listens at its \
             address in --voters"
        )),
        (false, None) => Err(format!(
            "node {node_id} is not one of the voters, {ids:?}; to join them, give --address \
             HOST:PORT, where it listens for other nodes"
        )),
    }
}

/// Other nodes connect to these addresses, so each must name one node.
fn check_addresses<'a>(addresses: impl Iterator<Item = &'a str>) -> Result<(), String> {
    let mut seen = Vec::new();
    for address in addresses {
        let Some((host, Ok(port))) = address
            .rsplit_once(':')
            .map(|it| (it.0, it.1.parse::<u16>()))
        else {
            continue;
        };
        let ip = host.trim_matches(['[', ']']).parse::<IpAddr>().ok();
        let canonical = (
            ip.map_or_else(|| host.to_ascii_lowercase(), |it| it.to_string()),
            port,
        );
        if ip.is_some_and(|it| it.is_unspecified()) {
            return Err(format!(
                "{address:?} names no host; give the address at which other nodes reach the node"
            ));
        } else if port == 0 {
            return Err(format!(
                "{address:?} has port 0; give the port at which other nodes reach the node"
            ));
        } else if seen.contains(&canonical) {
            return Err(format!(
                "two nodes have the address {address:?}; give each its own host or port"
            ));
        }
        seen.push(canonical);
    }
    Ok(())
}

/// Formats a directory.
///
/// # Errors
/// Voters that make no cluster, or a directory that can be none of theirs.
pub fn format(args: &FormatArgs) -> Result<String, BootError> {
    check(&args.voters, args.node_id, args.address.as_deref()).map_err(BootError)?;
    write(args)
}

/// Formats a directory for a cluster that runs.
///
/// # Errors
/// The cluster does not answer or has such a node, or as [`format`].
pub fn join(args: JoinArgs) -> Result<String, BootError> {
    let (running, node_id) = (
        RunningCluster::ask(&args.connect).map_err(BootError)?,
        args.node_id,
    );
    if running.voters.is_empty() {
        let why = "that broker is standalone; convert it with `highwater cluster format` first";
        return Err(BootError(why.to_owned()));
    }
    if running.nodes.contains(&node_id) {
        return Err(BootError(format!(
            "the cluster has a node {node_id}; choose another id, or if that node has lost its disk, \
             run `highwater cluster replace {node_id}` first"
        )));
    }
    if let Err(error) = args.address.to_socket_addrs() {
        return Err(BootError(format!(
            "--address is {:?}: {error}; allowed is HOST:PORT",
            args.address
        )));
    }
    let voters = running
        .voters
        .into_iter()
        // A founder that has never joined may join as any other node does.
        .filter(|it| it.0 != node_id)
        .map(|(node_id, host, port)| Voter {
            node_id,
            address: match host.contains(':') {
                true => format!("[{host}]:{port}"),
                false => format!("{host}:{port}"),
            },
            disk: None,
        });
    // A node may take the address of a voter that it replaces.
    check_addresses([&args.address[..]].into_iter()).map_err(BootError)?;
    write(&FormatArgs {
        data_dir: args.data_dir,
        node_id,
        address: Some(args.address),
        cluster_id: cluster_id(&running.id).map_err(BootError)?,
        voters: voters.collect(),
    })
}

fn write(args: &FormatArgs) -> Result<String, BootError> {
    let _lock = highwater_reactor::lock_data_dir(&args.data_dir).map_err(BootError::of)?;
    let probe = highwater_reactor::probe_disk(&args.data_dir).map_err(BootError::of)?;
    let mut disk = OsBootDisk::new(&args.data_dir, probe.buffered.is_none());
    let was_alone = is_alone(args, &disk)?;
    if !was_alone {
        formatting::require_empty(&disk, &args.data_dir)?;
    }
    // First: a directory with a superblock and without this file is that of a node alone.
    let file = ClusterFile {
        name: None,
        voters: args.voters.clone(),
        address: args.address.clone(),
    };
    file.write(&mut disk).map_err(BootError::of)?;
    if !was_alone {
        formatting::format(
            &mut disk,
            &args.data_dir,
            args.cluster_id,
            args.node_id,
            None,
        )?;
    }
    Ok(format!(
        "{} {} for node {} of cluster {}; start it with\n  {}\n\
         or set cluster_id in its configuration file, which keeps it from starting on an empty volume\n",
        if was_alone { "kept" } else { "formatted" },
        args.data_dir.display(),
        args.node_id,
        args.cluster_id,
        start_command(
            &args.data_dir,
            args.node_id,
            &args.cluster_id.to_string(),
            file.own_address(args.node_id)?
        ),
    ))
}

/// The command that starts a member of a cluster. Clients reach it on the same host as other nodes do.
pub(crate) fn start_command(
    data_dir: &Path,
    node_id: i32,
    cluster_id: &str,
    address: &str,
) -> String {
    let quoted = |text: &str| shlex::try_quote(text).map_or_else(|_| text.to_owned(), String::from);
    let (data_dir, listen) = (
        quoted(&data_dir.to_string_lossy()),
        quoted(&client_address(address)),
    );
    format!(
        "highwater serve --data-dir {data_dir} --node-id {node_id} --cluster-id {cluster_id} --listen \
         {listen}"
    )
}

/// Whether a directory is that of a node alone, which can begin a cluster.
///
/// # Errors
/// It is, and the arguments are about another node, or about more than one.
fn is_alone(args: &FormatArgs, disk: &OsBootDisk) -> Result<bool, BootError> {
    let Ok(superblock) = Superblock::open(disk) else {
        return Ok(false);
    };
    let is_there = ClusterFile::read(disk, &args.data_dir)?.is_some();
    let (node, cluster) = (superblock.node_id.0, superblock.cluster_id);
    if is_there || (args.node_id, args.cluster_id, args.voters.len()) == (node, cluster, 1) {
        return Ok(!is_there);
    }
    Err(BootError(format!(
        "{} already belongs to a standalone node. It can become the only node of a cluster, and \
         keep its topics, with --node-id {node} --cluster-id {cluster} and itself as the only one \
         of --voters; for another node choose an empty or new directory",
        args.data_dir.display()
    )))
}

/// An id for a new cluster. It never begins with a hyphen: other tools would take it for an option.
#[must_use]
pub fn random_id() -> ClusterId {
    loop {
        let id = ClusterId(highwater_reactor::random_bytes());
        if !id.to_string().starts_with('-') {
            return id;
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    fn voters(text: &str) -> Vec<Voter> {
        let voters = text.split(',').map(voter);
        voters.collect::<Result<_, _>>().expect("voters")
    }

    #[test]
    fn an_id_that_begins_with_a_hyphen_is_no_option() {
        #[derive(clap::Parser)]
        struct Format {
            #[command(flatten)]
            args: FormatArgs,
        }
        let id = "-Lr10dYwbPHEmalTINQcPw";
        let words = "format --data-dir d --node-id 1 --voters 1@a:1 --cluster-id".split(' ');
        let format = Format::try_parse_from(words.chain([id])).expect("it is an id");
        assert_eq!(format.args.cluster_id.to_string(), id);
        assert!((0..1000).all(|_| !random_id().to_string().starts_with('-')));
    }

    #[test]
    fn voters_that_make_no_cluster_are_refused_in_a_sentence() {
        for wrong in [
            "",
            "1",
            "1@SSL://host:1",
            "1@:1",
            "1@*:1",
            "1@host:port",
            "-1@host:1",
            "x@host:1",
            "1@host:70000",
        ] {
            let error = voter(wrong).expect_err("refused");
            assert!(error.contains("ID@HOST:PORT"), "{error}");
        }
        let three = voters("1@a:1,2@b:1,3@[::1]:1");
        assert_eq!(check(&three, 2, None), Ok(()));
        assert_eq!(check(&three, 4, Some("d:1")), Ok(()));
        let refused = |voters, node, address| check(voters, node, address).expect_err("refused");
        assert!(refused(&three, 4, None).contains("--address HOST:PORT"));
        assert_eq!(voters("1@a")[0].address, "a:9093");
        assert!(refused(&three, 2, Some("b:1")).contains("its address in --voters"));
        for (text, why) in [
            ("1@a:1,2@A:1,3@b:1", "two nodes have"),
            ("1@[::1]:1,2@[0::1]:1,3@b:1", "two nodes have"),
            ("1@0.0.0.0:1", "names no host"),
            ("1@[::]:1", "names no host"),
            ("1@a:0", "port 0"),
        ] {
            assert!(
                check(&voters(text), 1, None).expect_err(text).contains(why),
                "{text}"
            );
        }
        assert!(refused(&three, 4, Some("b:1")).contains("two nodes have"));
        assert!(refused(&three[..2], 1, None).contains("one, or three"));
        let twice = voters("1@a:1,2@b:1,1@c:1");
        assert!(refused(&twice, 1, None).contains("twice"));
    }
}
