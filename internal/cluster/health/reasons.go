package health

import ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"

const (
	ok       = ringmodv1.HealthVerdict_HEALTH_VERDICT_OK
	degraded = ringmodv1.HealthVerdict_HEALTH_VERDICT_DEGRADED
	failing  = ringmodv1.HealthVerdict_HEALTH_VERDICT_FAILING
)

// manualURL is followed by a code.
const manualURL = "https://github.com/ringmod/ringmod/blob/main/docs/reference/health-codes.md#"

// reason is one kind of problem. Its sentences contain {placeholders} that a finding fills in. A
// part in [brackets] is omitted from public output, or if one of its placeholders is empty. A part of
// an effect in <angle brackets> says that clients are unaffected, and is omitted while the cluster is failing.
type reason struct {
	code               string // stable: alerts and scripts depend on it
	verdict            ringmodv1.HealthVerdict
	text, effect, cure string
	find               func(*cluster) []finding
	causes             []string // codes of the possible causes; this reason is omitted while any of them needs attention, unless that would hide a failure
}

// reasons returns all kinds of problem, with causes before their consequences.
func reasons() []reason {
	return []reason{
		{
			code: "no-nodes", verdict: failing, find: noNodes,
			text:   "No node is reachable.",
			effect: "Gateways fetch public modules from upstream with limited concurrency; all other requests fail.",
			cure:   "Start a node, or check the network between gateways and nodes.",
		}, {
			code: "join-failed", verdict: degraded, find: joinFailed,
			text:   "{Who} cannot join the cluster[: {error}].",
			effect: "It is not ready and stores no replicas until it has joined.",
			cure:   "Check its --join addresses, --cluster, gossip key and the firewalls. To start a new cluster, start one node without --join.",
		}, {
			code: "seed-missing", verdict: degraded, find: seedMissing,
			text:   "{Who} {has} never heard from a part of --join[: {addresses}].",
			effect: "<The cluster works. >If the missing machines were nodes before, it lacks their modules, purges and private patterns.",
			cure:   "Start them, or remove them from --join.[ To do that without a restart, run `ringmod forget {seeds}`.]",
		}, {
			code: "member-locked-out", verdict: degraded, find: func(c *cluster) []finding { return lockedOut(c, false) },
			text:   "{Who} keeps failing to authenticate[: {error}].",
			effect: "It receives no purges and is not ready. A gateway stops serving within 5 minutes.",
			cure:   "Copy the current key file or certificate to it, or stop it.",
		}, {
			code: "copies-unreachable", verdict: failing, find: copiesUnreachable,
			text:   "{Who} {is} down, so {lost} of {all} partitions in region {region} have no reachable replica.",
			effect: "Their modules fail unless another region, the archive or upstream has them.",
			cure:   "Restart {them}[, or run `ringmod forget {first}` if the node is permanently lost].",
		}, {
			code: "region-down", verdict: degraded, find: regionDown,
			text:   "No node in region {region} is reachable[ from {self}].",
			effect: "Its gateways fail over, or keep serving on their own in a network partition. Versions that only it stores fail unless the archive or upstream has them.",
			cure:   "Restart its nodes or restore the network link. Until then, no node is removed and no data is moved.[ If the region is permanently lost, run `ringmod forget` for {nodes}.]",
		}, {
			code: "node-down", verdict: degraded, find: nodeDown,
			text:   "{Who} {has} been down for {age}{copies}.",
			effect: "Requests go to other nodes.",
			cure:   "Restart {them}. Otherwise re-replication starts {when}[, or now with `ringmod forget {first}`]. No data moves if {it} {is} back before then.",
		}, {
			code: "too-few-nodes", verdict: degraded, find: tooFewNodes,
			text:   "Region {region} has {nodes} left since {who} {was} forgotten, so each module has {copies} instead of {want}.",
			effect: "<Downloads continue. >If another node is lost, its modules must be fetched again.",
			cure:   "Restart {them}, or add a node to that region.",
		}, {
			code: "gateway-down", verdict: degraded, find: gatewayDown,
			text:   "{Who} {has} been down for {age}.",
			effect: "Requests to {them} fail unless clients fail over to another gateway.",
			cure:   "Restart {them}, or repair {its} network path to the nodes, including its MTU. This report ends {when}.[ Remove each gateway that is permanently gone, as in `ringmod forget {first}`.]",
		}, {
			code: "upstream-down", verdict: failing, find: upstreamDown,
			text:   "{Who} {state}[ from {seers}][: {error}].",
			effect: "Cached modules are still served; others fail.",
			cure:   "Nodes retry within 30 seconds. If the error persists, check the proxy and the network, or set another --upstream.",
		}, {
			code: "host-down", verdict: degraded, find: hostDown, causes: []string{"upstream-down"},
			text:   "{Who} {state}[ from {seers}][: {error}].",
			effect: "Cached modules are still served; new versions from there may fail.",
			cure:   "Nodes retry within 30 seconds. If the error persists, check the host and the network.",
		}, {
			code: "upstream-empty", verdict: degraded, find: upstreamEmpty,
			text:   "A proxy[ ({source})] answers \"not found\" to {who} even for files that it should have.",
			effect: "Cached modules are still served; others get 404, and version lists may be outdated.{doubt}",
			cure:   "Check the path in the proxy's URL, its own upstream, and whether it hides modules from a client without a valid token.",
		}, {
			code: "upstream-held", verdict: degraded, find: upstreamThrottled,
			text:   "{Who} is rate limiting requests[, with {requests} waiting at {seers}][: {error}].",
			effect: "Builds that need uncached modules take longer. They fail if it accepts nothing for 5 minutes, or if a load balancer times out first.",
			cure:   "Requests resume in {left}. To stay within the limit, set --host-limits for it.",
		}, {
			code: "sumdb-down", verdict: failing, find: sumdbDown, causes: []string{"upstream-down"},
			text:   "{Who} cannot be used[ from {seers}][: {error}].",
			effect: "Cached modules are still served; others cannot be verified and fail.",
			cure:   "The next request retries. If the error persists, check the network, or give --sumdb a URL that serves the database.",
		}, {
			code: "no-route", verdict: failing, find: noRoute, causes: []string{"upstream-down", "sumdb-down"},
			text:   "{Who} cannot reach {sources}, and no other node is known to[: {error}].",
			effect: "Cached modules are still served; others may fail.",
			cure:   "Nodes retry within 30 seconds. If the error persists, check the network.",
		}, {
			code: "route-down", verdict: degraded, find: routeDown, causes: []string{"upstream-down", "sumdb-down", "no-route"},
			text:   "{Who} in region {region} cannot reach {sources}[: {error}].",
			effect: "<No requests fail: >other nodes fetch in {its} place.",
			cure:   "Check the region's firewall, DNS and forward proxy, and that its nodes trust the host's CA. If it has no internet access by design, set --fetch remote on its nodes.",
		}, {
			code: "route-slow", verdict: degraded, find: routeIsSlow,
			text:   "{Who} in region {region} {has} a slow route to {sources}[: {error}].",
			effect: "<No requests fail: >faster nodes fetch in {its} place.",
			cure:   "If that is normal for the region, set --fetch remote on its nodes.",
		}, {
			code: "upstream-queue", verdict: degraded, find: upstreamQueue, causes: []string{"upstream-down", "host-down", "upstream-held", "no-route"},
			text:   "{Who} has {requests} queued at {seers}, for up to {age}. A node's limit is {limit} ({setting}).",
			effect: "<No requests fail, but >builds that need uncached modules take longer.",
			cure:   "If the host can take more load, raise {setting} on all members.",
		}, {
			code: "sumdb-refused", verdict: failing, find: sumdbRefused,
			text:   "{Who} failed verification {age} ago[ at {seers}][: {error}].",
			effect: "Cached modules are still served; others fail while this continues.",
			cure:   "Check proxies between the nodes and the database: something is altering its signed responses.",
		}, {
			code: "sumdb-behind", verdict: degraded, find: sumdbBehind,
			text:   "{Who} has been returning stale records for {age}[ at {seers}][: {error}].",
			effect: "<No requests fail: >nodes use the newer records that they already have.",
			cure:   "Check for a cache between the nodes and the database that keeps responses too long.",
		}, {
			code: "gateway-without-nodes", verdict: failing, find: gatewayWithoutNodes, causes: []string{"no-nodes"},
			text:   "{Who} cannot reach any node.",
			effect: "Public modules are fetched from upstream with limited concurrency; all other requests to {them} fail.",
			cure:   "Open the nodes' --grpc-addr port to {them}, and check {its} log for connection errors.",
		}, {
			code: "settings-missing", verdict: failing, find: settingsMissing, causes: []string{"no-nodes"},
			text:   "{Who} {is} waiting for {files} from the shared settings.",
			effect: "Requests for modules get 503 there.",
			cure:   "Run `ringmod settings apply` with {flags}, or restore a backup. If the cluster already has the settings, check {its} link to the other members.",
		}, {
			code: "gateway-errors", verdict: failing, find: gatewayErrors,
			causes: []string{
				"no-nodes", "copies-unreachable", "upstream-down", "host-down", "upstream-empty", "upstream-held", "sumdb-down", "no-route", "sumdb-refused",
				"gateway-without-nodes", "settings-missing",
			},
			text:   "{Who} returned errors for {failures} of {requests} requests in the last 5 minutes[: {error}].",
			effect: "Builds fail.",
			cure:   "Search {its} log for requests with status 500 or higher.",
		}, {
			code: "certificate-ended", verdict: failing, find: certificateExpired,
			text:   "The certificate{s} of {who} {end}[: {files}].",
			effect: "After expiry, {refused}.",
			cure:   "Replace the files with new certificates[ from {issuer}]. They are reloaded without a restart.",
		}, {
			code: "certificate-ending", verdict: degraded, find: certificateExpiring,
			text:   "The certificate{s} of {who} {end}[: {files}].",
			effect: "After expiry, {refused}.< Nothing fails before then.>",
			cure:   "Replace the files with new certificates[ from {issuer}]. They are reloaded without a restart.",
		}, {
			code: "cluster-key-expiring", verdict: degraded, find: clusterKeyExpiring,
			text:   "The cluster key of {who} {end}.",
			effect: "After expiry, members reject each other's connections.< Nothing fails before then.>",
			cure:   "Run `ringmod rotate` three times, and copy the key files to all machines after each step.",
		}, {
			code: "key-file-invalid", verdict: degraded, find: keyFileInvalid,
			text:   "{Who} could not reload a key or certificate file[ ({error})].",
			effect: "The previous keys stay in use, but a restart with this file fails.",
			cure:   "Correct or replace the file. It is reloaded without a restart.",
		}, {
			code: "credentials-rejected", verdict: degraded, find: credentialsRejected,
			text:   "A {kind}[ ({host})] has been rejecting the credentials[ for {entry}] on {who} for {age}[: {error}].",
			effect: "Cached modules are still served; new versions fail with 403, and version lists may be outdated.{doubt}",
			cure:   "Replace the expired, revoked or unusable token or key in --credentials, netrc or --git-config, or restore its account's access on the host. No restart is needed.",
		}, {
			code: "wrong-content", verdict: degraded, find: sourceProblems(ringmodv1.SourceProblemKind_SOURCE_PROBLEM_KIND_WRONG_CONTENT),
			text:   "A source[ ({source})] has sent wrong content to {who} {times}, most recently {age} ago[: {error}].",
			effect: "No client got it. Those versions fail, unless another node or an upstream after `|` gets the right file.",
			cure:   "Have the mirror's operator delete the file, or restore the moved tag. The report ends with a correct download, or after an hour.",
		}, {
			code: "clone-repeated", verdict: degraded, find: sourceProblems(ringmodv1.SourceProblemKind_SOURCE_PROBLEM_KIND_REPEATED_CLONES),
			text:   "{Who} {has} cloned a repository[ ({source})] {times} in recent hours[: {error}].",
			effect: "<No requests fail, but >new versions take longer and load the code host.",
			cure:   "Clones share the disk limit with cached modules. Raise --disk-limit or add a node, and check the log for damaged clones.",
		}, {
			code: "git-unusable", verdict: degraded, find: gitUnusable,
			text:   "{Who} cannot use git[: {error}].",
			effect: "Cached modules are still served; new versions from git repositories may fail.",
			cure:   "Install git 2.32 or later in {its} PATH, or use the direct image.",
		}, {
			code: "disk-read-only", verdict: degraded, find: diskReadOnly,
			text:   "{Who} cannot store new modules[: {error}].",
			effect: "<Downloads continue, but >newly fetched modules are not cached there.",
			cure:   "Free disk space or replace the disk. A recovered disk is used again within 15 seconds.",
		}, {
			code: "disk-unevictable", verdict: degraded, find: diskUnevictable,
			text:   "Modules that cannot be fetched again leave {who} no room for others: {usage}.",
			effect: "<Cached modules are still served, but >imports fail and newly fetched modules are not cached there.",
			cure:   "Free space on the disk, raise --disk-limit, add a node, set --archive, or purge imported versions that you no longer need.",
		}, {
			code: "cache-squeezed", verdict: degraded, find: cacheSqueezed,
			text:   "Other files on the disk, or a lack of inodes, limit the cache of {who} to {room}.",
			effect: "Modules are evicted early and must be fetched again.",
			cure:   "Check `df -h` and `df -i`. Free space or inodes, or move --data-dir to a dedicated disk. If only bytes are short, you can set --disk-limit in bytes.",
		}, {
			code: "capacity-low", verdict: degraded, find: capacityLow,
			text:   "The modules that region {region} uses {problem}[: {used} was used on several days of the last week, and {fits} fits].",
			effect: "Once they do not fit, modules in use are evicted and must be fetched again.[ Unused private versions and checksum records take {retained}, and are evicted last.]",
			cure:   "Raise --disk-limit[ to {limit}] on {who}, on larger disks if necessary.[ Or add {nodes}.][ Less is needed with {weights}.]",
		}, {
			code: "evicting-early", verdict: degraded, find: evictingEarly, causes: []string{"capacity-low"},
			text:   "{Who} had to fetch {zips} again in the last hour, which {it} had evicted within a day of their last use.",
			effect: "Modules in use are fetched repeatedly, which increases latency.",
			cure:   "Raise --disk-limit, use a larger disk, or add a node.[ To move data to the larger disks instead, set {weights}, and restart one node at a time.]",
		}, {
			code: "settings-differ", verdict: degraded, find: settingsDiffer,
			text:   "{Who} {has} a different --replicas than the other nodes[: {values}].",
			effect: "The cluster uses the replication factor of the majority.",
			cure:   "Set one factor for all nodes with `ringmod replicas`, or restart {them} with the same value.",
		}, {
			code: "private-differs", verdict: degraded, find: privateDiffers,
			text:   "The --private of {who} differs from that of {others}.",
			effect: "Requests for modules that are private on only some members can fail, and a member that has not learned a pattern sends those names upstream.",
			cure:   "Restart the members with the same --private. A gateway may also have none.",
		}, {
			code: "replicas-ignored", verdict: degraded, find: replicasIgnored,
			text:   "The --replicas of {who} was changed, but the cluster-wide replication factor of {setting} overrides it.",
			effect: "The change has no effect.",
			cure:   "Run `ringmod replicas {flag}` to apply it, or `ringmod replicas {setting}` to keep the current factor.",
		}, {
			code: "fetch-differs", verdict: degraded, find: fetchDiffers,
			text:   "The nodes of region {region} have different --fetch modes[: {values}].",
			effect: "Each node follows its own mode, so files may be fetched twice or over the wrong link.",
			cure:   "Restart them with the same mode. No action is needed during a rolling change.",
		}, {
			code: "reload-failed", verdict: degraded, find: reloadFailed,
			text:   "{Who} could not reload a file[ for {name}][ ({error})].",
			effect: "The previous content stays in use, but a restart with this file can fail.",
			cure:   "Correct the file, and validate it with `ringmod check`. It is reloaded without a restart.",
		}, {
			code: "settings-conflict", verdict: degraded, find: settingsConflict,
			text:   "Concurrent revisions of the shared settings have changed the same setting[, on {who}].",
			effect: "If that is the token file, only the tokens that are in all of them work. Otherwise one of them applies.",
			cure:   "Run `ringmod settings apply` with the --auth-file and --rules that should be in force, or off for none.",
		}, {
			code: "settings-restored", verdict: degraded, find: settingsRestored,
			text:   "The shared settings were restored from a backup.",
			effect: "Restored tokens get 503 for private modules, and later rules may be missing.",
			cure:   "Run `ringmod settings apply` with the current --auth-file and --rules, or off for none. To keep those of the backup, run `ringmod settings confirm`.",
		}, {
			code: "cluster-settings-differ", verdict: degraded, find: clusterSettingsDiffer, causes: []string{"no-nodes", "join-failed"},
			text:   "{Who} {is} not up to date with the shared settings[: {error}].",
			effect: "Outdated tokens and rules may be in force.",
			cure:   "Upgrade {them} if necessary, and check {its} log and link to the nodes. Then run `ringmod settings apply` with the current --auth-file and --rules, or off for none.",
		}, {
			code: "tokens-invalid", verdict: degraded, find: tokensInvalid,
			text:   "{Who} could not reload the token file[ ({error})].",
			effect: "The previous tokens stay in force, except those that a readable file no longer has. A gateway that restarts with this file exits.",
			cure:   "Correct the file, and validate it with `ringmod check --auth-file FILE`.",
		}, {
			code: "gateway-open", verdict: degraded, find: gatewayOpen,
			text:   "{Who} {has} other access settings than {others}[: {it} {serves} clients without a token].",
			effect: "Access depends on the gateway that receives the request.[ Anyone who can reach {them} can read public modules, and a local client private ones too.]",
			cure:   "Give {them} the same --auth-file, or share the tokens with `ringmod settings apply`. If the difference is intended, set --own-settings on {them}.",
		}, {
			code: "tokens-differ", verdict: degraded, find: tokensDiffer, causes: []string{"tokens-invalid"},
			text:   "The tokens of {who} {differ} from those of the other gateways[: {values}].",
			effect: "A token that is revoked at one gateway may still work at another.",
			cure:   "Give all gateways the same --auth-file, or replace that flag with `ringmod settings apply`. If the difference is intended, set --own-settings on {them}.",
		}, {
			code: "issuer-down", verdict: degraded, find: issuerDown,
			text:   "{Who} cannot get the keys of an OIDC issuer[ ({name})][: {error}].",
			effect: "Sign-ins and CI jobs that use this issuer may fail. Static tokens keep working.",
			cure:   "Check the identity provider, the network path to it, and the issuer's URL in the token file. Gateways retry automatically.",
		}, {
			code: "rules-invalid", verdict: degraded, find: rulesInvalid,
			text:   "{Who} could not reload the rules file[ ({error})].",
			effect: "The previous rules stay in force, but a gateway that restarts with this file exits.",
			cure:   "Correct the file, and validate it with `ringmod rules check --rules FILE`.",
		}, {
			code: "rules-differ", verdict: degraded, find: rulesDiffer, causes: []string{"rules-invalid"},
			text:   "The rules of {who} {differ} from those of the other gateways[: {values}].",
			effect: "Whether a version is refused depends on the gateway that receives the request.",
			cure:   "Give all gateways the same --rules file. If the difference is intended, set --own-settings on {them}. No action is needed during a rollout.",
		}, {
			code: "rules-without-vulndb", verdict: degraded, find: rulesWithoutVulnDB,
			text:   "{Who} {has} rules that need the vulnerability database, but no complete copy of it[: {error}].",
			effect: "Vulnerable and malicious versions whose records are missing are not refused.",
			cure:   "Check --vulndb and the logs of the nodes. In an offline cluster, import a database.",
		}, {
			code: "grpc-port-closed", verdict: degraded, find: portClosed("grpc"),
			text:   "{Who} cannot reach {others} over TCP[ at {addresses}][: {error}].",
			effect: "Replication between them fails; downloads use other nodes.",
			cure:   "If the unreachable node is running, open the --grpc-addr port in the firewalls between them. If the address is wrong, set --advertise-addr on it.",
		}, {
			code: "gossip-tcp-closed", verdict: degraded, find: portClosed("gossip-tcp"),
			text:   "{Who} cannot reach the gossip port of {others} over TCP[ at {addresses}][: {error}].",
			effect: "Membership changes spread slowly, and nodes may disagree on where modules are stored.",
			cure:   "If the unreachable node is running, open the --gossip-addr port for TCP in the firewalls between them. If the address is wrong, set --advertise-addr on it.",
		}, {
			code: "gossip-udp-closed", verdict: degraded, find: portClosed("gossip-udp"),
			text:   "{Who} cannot reach the gossip port of {others} over UDP[ at {addresses}][: {error}].",
			effect: "Node failures are detected late, which delays downloads.",
			cure:   "If the unreachable node is running, open the --gossip-addr port for UDP in the firewalls between them. If the address is wrong, set --advertise-addr on it.",
		}, {
			code: "large-packets-dropped", verdict: degraded, find: portClosed("large-packets"),
			text:   "Small packets from {who} reach {others}[ at {addresses}], but large ones do not.",
			effect: "Transfers between them stall, so downloads are delayed and modules are fetched twice.",
			cure:   "Lower the MTU of their interfaces to that of the path, clamp the TCP MSS on the tunnel, or let ICMP through the firewalls.",
		}, {
			code: "member-silent", verdict: degraded, find: memberUnresponsive, causes: []string{"grpc-port-closed", "large-packets-dropped"},
			text:   "{Who} {is} up, but did not respond within 2 seconds.",
			effect: "Downloads fail over to another node after a few seconds.",
			cure:   "Check {its} load and log, and restart {them} if {it} {is} unresponsive.",
		}, {
			code: "view-differs", verdict: degraded, find: viewDiffers, causes: []string{"gossip-tcp-closed", "gossip-udp-closed"},
			text:   "{Who} {has} a different view of the cluster's membership[ than {self}].",
			effect: "Some requests go to the wrong nodes, and modules may be fetched twice.",
			cure:   "Views normally converge within seconds. If not, check {its} log for connection errors.",
		}, {
			code: "purges-differ", verdict: degraded, find: purgesDiffer, causes: []string{"grpc-port-closed"},
			text:   "The purges of {who} differ from those of the other nodes.",
			effect: "A purged version may still be served.",
			cure:   "Nodes exchange purges every minute. If this persists, check {its} log for connection errors.",
		}, {
			code: "disk-cache-failing", verdict: degraded, find: diskCacheFailing,
			text:   "{Who} cannot use its disk cache[: {error}].",
			effect: "<Downloads work, but >files cross the link each time, and requests fail if the link does.",
			cure:   "Free space in its --cache-dir or repair that disk, and give each gateway its own directory. No restart is needed.",
		}, {
			code: "copy-differs", verdict: degraded, find: copyDiffers,
			text:   "{Who} {is} running without --copy all, unlike the rest of region {region}.",
			effect: "The region stores only a part of the other regions' versions.",
			cure:   "Set the same --copy on all nodes of the region.",
		}, {
			code: "copy-full", verdict: degraded, find: copyFull,
			text:   "Region {region} is too small for --copy all: {who} {has} no room[ for {missing}].",
			effect: "<Downloads continue, but >versions that are not copied would be lost with their region.",
			cure:   "Raise --disk-limit, or add a node to the region.",
		}, {
			code: "copy-behind", verdict: degraded, find: copyBehind,
			text:   "Region {region} has been catching up with the other regions for {age}[, with {missing} left].",
			effect: "Versions that are not copied yet would be lost with their region.",
			cure:   "Check the link between the regions, or raise --copy-rate.",
			causes: []string{"region-down", "copies-unreachable"},
		}, {
			code: "copies-lost", verdict: degraded, find: copiesLost,
			text:   "{Who} {has} been emptied or forgotten, so {lost} of {all} partitions in region {region} have lost every replica.",
			effect: "Their modules are not found, unless another node or region happens to have them.",
			cure:   "Start the nodes with their former disks, or import your bundles again[ and run `ringmod forget --lost-copies`].",
		}, {
			code: "purges-lost", verdict: degraded, find: purgesLost, causes: []string{"purges-differ"},
			text:   "{Who} {has} purges that the nodes have lost, as happens when a cluster is rebuilt.",
			effect: "Other gateways serve those versions, and the nodes and the archive keep them.",
			cure:   "Run `ringmod purge --list`, and repeat or lift each purge that is only on gateways.",
		}, {
			code: "clock-differs", verdict: degraded, find: clockDiffers,
			text:   "The clock of {who} is {difference} {others}.",
			effect: "Certificates may be rejected, and versions appear older or newer than they are.",
			cure:   "Synchronize the clocks with NTP.",
		}, {
			code: "region-of-one", verdict: degraded, find: regionOfOne,
			text:   "Region {region} has only one node[ ({first})].",
			effect: "Modules have a single replica in that region.",
			cure:   "Add a second node to {region}, or restart the node with the correct --region if the name is wrong; the regions are {regions}.",
		}, {
			code: "region-without-nodes", verdict: degraded, find: regionWithoutNodes,
			text:   "{Who} {is} in region {region}, which has no nodes; regions with nodes are {regions}.",
			effect: "Downloads may come from distant nodes, which increases latency.",
			cure:   "Restart {them} with the --region of the nearest nodes.",
		}, {
			code: "node-joining", verdict: degraded, find: nodeJoining, causes: []string{"grpc-port-closed"},
			text:   "{Who} {is} joining{moved}.",
			effect: "<No requests fail: >other nodes serve {its} share during rebalancing.",
			cure:   "No action is needed; joining ends {when} at the latest.",
		}, {
			code: "node-leaving", verdict: degraded, find: nodeLeaving,
			text:   "{Who} {is} leaving{moved}.",
			effect: "<No requests fail: >{it} {serves} until other nodes have all {its} modules.",
			cure:   "No action is needed.",
		}, {
			code: "copies-missing", verdict: degraded, find: copiesMissing, causes: []string{"grpc-port-closed"},
			text:   "{Who} {is} missing {size} of replicas.",
			effect: "<No requests fail: >other nodes serve these modules.",
			cure:   "No action is needed; replication is in progress.",
		}, {
			code: "copies-unchecked", verdict: degraded, find: copiesUnchecked,
			causes: []string{"copies-unreachable", "region-down", "node-down", "grpc-port-closed", "member-silent", "member-locked-out", "node-joining", "node-leaving", "copies-missing"},
			text:   "{Who} {has} not yet compared {its} modules with the other replicas.",
			effect: "<No requests fail, but >some modules may have fewer copies than they should.",
			cure:   "The comparison follows each start and membership change. If this persists, check {its} log.",
		}, {
			code: "index-rebuilding", verdict: degraded, find: indexRebuilding,
			text:   "{Who} {is} rebuilding a damaged or outdated index.",
			effect: "<Downloads continue. >Listings are partial, scrubs and audits fail, and a drain waits.",
			cure:   "The rebuild finishes automatically. Check {its} log for the cause.",
		}, {
			code: "copies-late", verdict: degraded, find: copiesLate, causes: []string{"copies-unreachable", "region-down", "node-down", "disk-read-only", "grpc-port-closed", "member-silent"},
			text:   "Modules fetched by {who} have been waiting for replication for {age}.",
			effect: "<No requests fail, but >these modules must be fetched again if their only replica is lost.",
			cure:   "Replication catches up when the load drops. If it does not, check {its} log, and that all nodes have the same --private.",
		}, {
			code: "archive-down", verdict: degraded, find: archiveDown,
			text:   "The archive has failed for {age}[ at {who}][: {error}].",
			effect: "Cached and public modules are still served. Modules that only the archive has, imports and publishing fail.",
			cure:   "Check the store, its credentials and the network. Nodes retry automatically.",
		}, {
			code: "archive-differs", verdict: degraded, find: archiveDiffers,
			text:   "{Who} {is} not using the same archive as the other nodes.",
			effect: "Archived modules may be reported as not found, and a version may be published twice.",
			cure:   "Give all nodes the same --archive, and check that a directory is mounted on each of them.",
		}, {
			code: "archive-damaged", verdict: degraded, find: archiveDamaged,
			text:   "{Who} found damaged, unreadable or conflicting files in the archive[, such as {example}].",
			effect: "Requests for them fail unless a node or upstream has the same content.",
			cure:   "Restore the files from a backup, publish or import the same content again, or purge the versions.",
		}, {
			code: "archive-evicted", verdict: degraded, find: archiveEvicted,
			text:   "{Who} evicted {count} objects before they were archived, most recently {age} ago.",
			effect: "They are fetched from upstream again, and are lost if upstream no longer has them.",
			cure:   "Fix the archive or raise --disk-limit; `ringmod warm` fetches a project's modules again.",
		}, {
			code: "archive-foreign", verdict: degraded, find: archiveForeign,
			text:   "The archive contains the storage of another proxy, such as Athens[ (for example {example})].",
			effect: "Version lists and modules with capital letters in it are not found.",
			cure:   "Use an empty prefix as --archive, and run `ringmod import` on the old bucket or directory.",
		}, {
			code: "archive-late", verdict: degraded, find: archiveLate, causes: []string{"archive-down"},
			text:   "{Who} {has} {size} waiting to be archived, the oldest for {age}.",
			effect: "<No requests fail, but >these modules must be fetched again if all nodes are lost.",
			cure:   "Wait for the archive to catch up. After --archive is first set, all cached modules are written.",
		},
	}
}
