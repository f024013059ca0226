package health

import ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"

const (
	ok       = ringmodv1.HealthVerdict_HEALTH_VERDICT_OK
	degraded = ringmodv1.HealthVerdict_HEALTH_VERDICT_DEGRADED
	failing  = ringmodv1.HealthVerdict_HEALTH_VERDICT_FAILING
)

// reason is one kind of trouble. Its sentences have {words} that a finding fills in, and parts
// in [brackets] for operators alone, which are left out when one of their words is empty.
type reason struct {
	code               string // stays the same: alerts and scripts have it
	verdict            ringmodv1.HealthVerdict
	text, effect, cure string
	find               func(*cluster) []finding
	after              []string // codes of which it is a consequence: it is not told beside them
}

// reasons are all kinds of trouble, causes before what follows from them.
func reasons() []reason {
	return []reason{
		{
			code: "no-nodes", verdict: failing, find: noNodes,
			text:   "No node can be reached.",
			effect: "Public modules come from upstream through the gateways, a few at a time; all others fail.",
			cure:   "Start a node, or look why the way to the nodes is closed.",
		}, {
			code: "copies-unreachable", verdict: failing, find: copiesUnreachable,
			text:   "{Who} {is} down, so {lost} of {all} partitions in region {region} have no copy in reach.",
			effect: "Their modules are fetched again; versions that upstream no longer has fail.",
			cure:   "Start {them} again[; `ringmod forget {first}` takes out a node that is lost for good].",
		}, {
			code: "region-down", verdict: degraded, find: regionDown,
			text:   "No node of region {region} can be reached[ from {self}].",
			effect: "Its gateways ask the nodes of other regions; behind a cut line it goes on by itself.",
			cure:   "Start its nodes again, or mend the line; until then nothing is forgotten or moved.",
		}, {
			code: "node-down", verdict: degraded, find: nodeDown,
			text:   "{Who} {has} been down for {age}{copies}.",
			effect: "Downloads go on from other nodes.",
			cure:   "The others make new copies {when}[, or now by `ringmod forget {first}`]; nothing moves if {it} {is} back before.",
		}, {
			code: "too-few-nodes", verdict: degraded, find: tooFewNodes,
			text:   "Region {region} has {nodes} left since {who} {was} forgotten, so {copies} of each module and not {want}.",
			effect: "Downloads go on; if one more node is lost, its modules have to be fetched again.",
			cure:   "Start {them} again, or another node in that region.",
		}, {
			code: "gateway-down", verdict: degraded, find: gatewayDown,
			text:   "{Who} {has} been down for {age}.",
			effect: "Developers who use {them} get no answer, unless something leads them to another gateway.",
			cure:   "Start {them} again, or leave {them}: {it} {is} forgotten {when}[, or now by `ringmod forget {first}`].",
		}, {
			code: "upstream-down", verdict: failing, find: upstreamDown,
			text:   "{Who} cannot be reached[ from {seers}][: {error}].",
			effect: "Modules that are not held yet fail; all others are served.",
			cure:   "It is tried again within 30 seconds; if that does not help, look at the way there or give another --upstream.",
		}, {
			code: "upstream-held", verdict: failing, find: upstreamHeld,
			text:   "{Who} wants a pause[: {error}].",
			effect: "Modules that are not held yet fail with 503 until then; all others are served.",
			cure:   "It is asked again in {left}; a lower --host-rate keeps that from happening.",
		}, {
			code: "sumdb-down", verdict: failing, find: sumdbDown, after: []string{"upstream-down"},
			text:   "{Who} cannot be reached[ from {seers}][: {error}].",
			effect: "Modules that are not held yet cannot be verified, and fail; all others are served.",
			cure:   "The next request tries again; if that does not help, look at the way there.",
		}, {
			code: "sumdb-refused", verdict: failing, find: sumdbRefused,
			text:   "{Who} was refused {age} ago[ at {seers}][: {error}].",
			effect: "Modules that are not held yet fail while that goes on; all others are served.",
			cure:   "Look at what lies between, such as a proxy: something alters what the database has signed.",
		}, {
			code: "sumdb-behind", verdict: degraded, find: sumdbBehind,
			text:   "{Who} has been answering with old records for {age}[ at {seers}][: {error}].",
			effect: "Nothing fails: the newer records that are known count.",
			cure:   "Look at what lies between, such as a cache that keeps its answers for too long.",
		}, {
			code: "gateway-without-nodes", verdict: failing, find: gatewayWithoutNodes, after: []string{"no-nodes"},
			text:   "{Who} {has} no node to ask.",
			effect: "Developers who use {them} get public modules from upstream, a few at a time; all others fail.",
			cure:   "See in {its} log why {it} cannot reach the nodes.",
		}, {
			code: "gateway-errors", verdict: failing, find: gatewayErrors,
			after:  []string{"no-nodes", "copies-unreachable", "upstream-down", "upstream-held", "sumdb-down", "sumdb-refused", "gateway-without-nodes"},
			text:   "{Who} answered {failures} of {requests} requests with an error in the last 5 minutes[: {error}].",
			effect: "Builds fail.",
			cure:   "Look up the lines with a status from 500 on in {its} log: they say why.",
		}, {
			code: "certificate-ended", verdict: failing, find: certificateEnded,
			text:   "The certificate{s} of {who} {end}[: {files}].",
			effect: "{Refused} from then on.",
			cure:   "Write new ones over the old files[, by {issuer}]; they are read without a restart.",
		}, {
			code: "certificate-ending", verdict: degraded, find: certificateEnding,
			text:   "The certificate{s} of {who} {end}[: {files}].",
			effect: "{Refused} from then on; nothing fails before.",
			cure:   "Write new ones over the old files[, by {issuer}]; they are read without a restart.",
		}, {
			code: "host-down", verdict: degraded, find: hostDown, after: []string{"upstream-down"},
			text:   "{Who} cannot be reached[ from {seers}][: {error}].",
			effect: "New versions of the modules there may fail; what is held is served.",
			cure:   "The next request tries again; if that does not help, look at the way there.",
		}, {
			code: "disk-read-only", verdict: degraded, find: diskReadOnly,
			text:   "{Who} {stores} nothing new[: {error}].",
			effect: "Downloads go on; what {it} {fetches} for them is not kept there.",
			cure:   "Free space on the disk, or replace it if it fails; a disk that works again is used within 15 seconds.",
		}, {
			code: "cache-squeezed", verdict: degraded, find: cacheSqueezed,
			text:   "Other files leave the cache of {who} {room}.",
			effect: "Modules are evicted early, and fetched again when they are wanted.",
			cure:   "Free space there, move --data-dir to a disk of its own, or give --disk-limit in bytes.",
		}, {
			code: "evicting-early", verdict: degraded, find: evictingEarly,
			text:   "{Who} {has} no room for modules that were used {age} ago, and evicted them.",
			effect: "Modules in use are fetched again and again, which takes longer.",
			cure:   "Raise --disk-limit, give {them} a larger disk, or add a node.",
		}, {
			code: "settings-differ", verdict: degraded, find: settingsDiffer,
			text:   "{Who} {has} another --replicas than the rest[: {values}].",
			effect: "The cluster keeps as many copies as most nodes say.",
			cure:   "Restart {them} with the value of the others; nothing is to be done in the middle of a change.",
		}, {
			code: "grpc-port-closed", verdict: degraded, find: portClosed("grpc"),
			text:   "{Who} cannot reach {others} by TCP[ at {addresses}][: {error}].",
			effect: "Modules are not copied on that way; downloads take another one.",
			cure:   "Open that port (--grpc-addr) in the firewalls between them.",
		}, {
			code: "gossip-tcp-closed", verdict: degraded, find: portClosed("gossip-tcp"),
			text:   "{Who} cannot reach the gossip of {others} by TCP[ at {addresses}][: {error}].",
			effect: "They learn late of new members, and may disagree on where modules are.",
			cure:   "Open that port (--gossip-addr) for TCP in the firewalls between them.",
		}, {
			code: "gossip-udp-closed", verdict: degraded, find: portClosed("gossip-udp"),
			text:   "{Who} cannot reach the gossip of {others} by UDP[ at {addresses}][: {error}].",
			effect: "The death of a node is noticed late, and downloads wait for it meanwhile.",
			cure:   "Open that port (--gossip-addr) for UDP in the firewalls between them.",
		}, {
			code: "member-silent", verdict: degraded, find: memberSilent, after: []string{"grpc-port-closed"},
			text:   "{Who} {is} up, but did not answer within 2 seconds.",
			effect: "Downloads from {them} go on from another node after a few seconds.",
			cure:   "Look at {its} load and log; restart {them} if {it} {hangs}.",
		}, {
			code: "view-differs", verdict: degraded, find: viewDiffers, after: []string{"gossip-tcp-closed", "gossip-udp-closed"},
			text:   "{Who} {has} another view of the members[ than {self}].",
			effect: "Some modules are looked for at the wrong nodes, and may be fetched twice.",
			cure:   "That ends by itself within seconds; if not, look in {its} log why {it} cannot reach the others.",
		}, {
			code: "clock-differs", verdict: degraded, find: clockDiffers,
			text:   "The clock of {who} is {difference} {others}.",
			effect: "Certificates may be refused, and versions seem older or newer than they are.",
			cure:   "Have {them} set by NTP.",
		}, {
			code: "region-of-one", verdict: degraded, find: regionOfOne,
			text:   "Region {region} has one node[, {first},] and no other; regions are {regions}: is it a misspelt --region?",
			effect: "What it holds has a single copy, and the region that it should be in lacks a node.",
			cure:   "Start it again with the right --region, or add a second node to {region}.",
		}, {
			code: "region-without-nodes", verdict: degraded, find: regionWithoutNodes,
			text:   "{Who} {is} in region {region}, which has no nodes; regions with nodes are {regions}.",
			effect: "{It} {does} not know which nodes are near, so downloads may take the longer way.",
			cure:   "Start {them} with the --region of the nearest nodes.",
		}, {
			code: "node-joining", verdict: degraded, find: nodeJoining,
			text:   "{Who} {is} joining{moved}.",
			effect: "Nothing fails: the other nodes serve {its} share until {it} {has} it.",
			cure:   "That ends by itself, {when} at the latest.",
		}, {
			code: "node-leaving", verdict: degraded, find: nodeLeaving,
			text:   "{Who} {is} leaving{moved}.",
			effect: "Nothing fails: {it} {serves} until the others have everything.",
			cure:   "That ends by itself when they have.",
		}, {
			code: "copies-missing", verdict: degraded, find: copiesMissing, after: []string{"grpc-port-closed"},
			text:   "{Who} {lacks} {size} that other nodes hold.",
			effect: "Nothing fails: these nodes serve it.",
			cure:   "That ends by itself: {it} {is} copying.",
		}, {
			code: "copies-late", verdict: degraded, find: copiesLate, after: []string{"region-down", "node-down", "disk-read-only", "grpc-port-closed", "member-silent"},
			text:   "What {who} {has} fetched waits for its second copy for {age}.",
			effect: "Nothing fails; it would have to be fetched again if that node were lost now.",
			cure:   "That ends by itself when the nodes have less to do; if not, see in {its} log why nothing is copied.",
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
			cure:   "Use an empty prefix as --archive, copy the old files to a directory and run `ringmod import` on it.",
		}, {
			code: "archive-late", verdict: degraded, find: archiveLate, after: []string{"archive-down"},
			text:   "{Who} {has} {size} still to write to the archive, the oldest of it for {age}.",
			effect: "Nothing fails; it would have to be fetched again if all nodes were lost now.",
			cure:   "That ends by itself when the archive keeps up; after --archive was set for the first time, everything held is written.",
		},
	}
}
