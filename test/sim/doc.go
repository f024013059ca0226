// Package sim simulates a multi-region cluster in virtual time and checks its invariants.
//
// Nodes and gateways use real membership, gRPC and HTTP over an in-memory network
// (internal/cluster/member/membertest), with real disks, a checksum database and an unreliable upstream, all in
// one testing/synctest bubble. Each node runs the components that cmd/ringmod/daemon wires together:
// fills, replication, anti-entropy, scrubs, purges, hot keys and the lifecycle from joining to
// leaving. Minutes of cluster time take about a second.
//
// # Seeds
//
// A seed determines the plan (see generatePlan): members, regions, zones, initial cache contents,
// requests, faults, joins, upstream behavior and publication times. It does not determine goroutine
// scheduling, so a failing seed may pass on the next run. To run one seed repeatedly:
//
//	RINGMODTEST_SUITE=long go test ./test/sim -run TestSeedsSatisfyTheCoreInvariants -first 17 -seeds 1 -count 20 -logs
//
// Package test/internal/seeds selects the seeds, and lists those that once failed.
//
// A failing seed prints its plan. The initial cache contents are written directly to the nodes'
// disks.
//
// # Simulated events
//
//   - kill: like SIGKILL. Connections are reset, peers are not notified, unsaved state is lost and
//     the disk is kept. The process restarts with a new boot ID, usually on the same address.
//   - crash: like kill, but connections are not reset.
//   - stop: like SIGTERM, with the shutdown order of cmd/ringmod/daemon.
//   - freeze: like SIGSTOP. The process has no visible effects, and data sent to it is not lost.
//   - cut: a partition of packets, streams or both, in one or both directions, between any two
//     groups of members or toward upstream. An affected stream never recovers.
//   - upstream faults: see upstreamState.
//   - lose: like kill, but the machine never returns. An operator forgets the node before or after
//     healing, or its peers do after 10 min.
//   - drain, join: as an operator would perform them. Several nodes may join concurrently.
//   - empty disk: a node is killed and restarts with an empty data directory.
//   - failing disk: every write step, every read, or both fail (store's DiskConfig.Fault) until the
//     fault ends. A node that cannot read reports that it is not serving, and the checks treat it
//     as unreachable until one minute after it recovers.
//   - corruption: object files are replaced by copies with one bit flipped.
//   - disk limit: some plans limit disks to 2 or 3 MiB, less than the total size of the objects.
//   - purge and lift: an operator sends the command to a reachable node.
//   - hot object: each gateway receives 66 requests per second for the same zip, for 3 s.
//
// A killed process still closes its disk cleanly; internal/store tests the effects of power loss. Hints
// that the process had not yet written are lost.
//
// # Invariants
//
// Below, a "rank" is a node in an object's preference order in a region: a replica, or one of the
// next three nodes. "Streams" are TCP connections, and "packets" are UDP gossip.
//
// When the plan ends, all faults heal, and one minute later every gateway must serve every module,
// unless a purge prevents it. The recorded history must then satisfy these invariants:
//
//   - I1, I2: Every complete response body matches upstream's content for that name. A gateway that
//     reaches no node relays exactly what upstream sent.
//   - I3: The k-th fetch of an immutable object satisfies k <= 1 + failures + disturbances, so
//     without faults an object is fetched once. Failures are earlier failed fetches of the object,
//     lost copies (evicted, purged, corrupted or lost with a disk), and fetches whose result the
//     node's disk may have failed to store. Disturbances are events that can make members disagree
//     about the coordinator, from one minute before the first fetch until the k-th. A network
//     partition counts 2, because both sides may fetch. The end of a partition counts 1, as does a
//     process that dies, stops, starts, freezes, thaws or changes state, or whose disk starts or
//     stops failing. After a failed fetch, one more fetch is allowed for each additional region:
//     when a remote coordinator reports an upstream failure, the regions fetch independently and
//     possibly concurrently. Without such events, a mutable response is fetched at most about once
//     every 45 s.
//   - I4: No member fetches an immutable object if a rank in the requesting region has it and, for
//     one minute, has been up and reachable by streams and packets from every member that may have
//     looked for it. A thawed member is exempt for one minute, because it completes requests that
//     others have handled since. The minute also restarts when any member regains contact with the
//     rank, because that member may briefly gossip that the rank is dead. A gateway never fetches
//     from upstream itself if it has been able to reach a rank for one minute, regardless of
//     gossip.
//   - I5: One minute after healing, all members see each other and agree on placement.
//   - I6: No request takes more than two hops.
//   - I7: After healing, an operator's scrub repairs all corrupt copies (in plans without a disk
//     limit; checksum database responses are fetched again on demand). Within 15 more minutes,
//     every node is active or gone, and any object that a node has is stored intact on all replicas
//     in its region. That is, one surviving copy is enough to restore all replicas. A replica need
//     not have an object that it evicted or has no room for, and other nodes may keep extra copies.
//     The 15 min cover two anti-entropy rounds of at most 6 min each, plus the backoff after pulls
//     that failed during the faults. If no operator forgets the lost nodes, 11 more minutes are
//     allowed.
//   - I8: A node's pulls always stay below its rate limit, as measured by a token bucket. The
//     bucket's burst is 50 ms at the limit plus 5 reads of 64 KiB, which covers the bytes that are
//     read before the limiter counts them. Some plans set the limit to 512 KiB/s so that it is
//     reached. Scrub repairs and hot copies are not counted.
//   - I9: A mutable response that is not marked stale is at most one minute old, judged by both its
//     Age header and upstream's later publications. After a fresh response, a gateway process does
//     not return an older one. While upstream reports that the module does not exist, the response
//     may be built from cached versions. A list may also include cached versions that were
//     published after upstream's response.
//   - I10: From 90 s after a purge, a gateway that has been connected to all members for 90 s
//     neither serves nor lists the version. After healing, all members have the tombstone and no
//     disk has the version's files, so no node restores them. A purge that is lifted need not reach
//     every member. From 90 s after the lift, the purge no longer justifies a refusal.
//   - I11: No goroutine leaks (the bubble detects them), and no store file, pending object or spool
//     is left open.
//   - I12: At each commit, a data directory exceeds its limit by at most 1 MiB, which is more than
//     the largest object.
//   - I13: A client that disables fetching is offered only versions whose zip the cluster has had.
//   - Availability: A request succeeds if a rank in the client's region or a replica in another had
//     the object and was reachable from the gateway by streams and packets for one minute. It also
//     succeeds if upstream was healthy and reachable from all members for one minute, and the
//     gateway could reach any node by streams. The minute is a grace period: circuit breakers retry
//     after at most 10 s, and gossip finds recovered members within 30 s. A .mod or .info file
//     that upstream lacks gets 503 instead of 404 while some region has no reachable replica.
//   - Latency: A request takes at most 10 s if a rank in the gateway's region had the object
//     throughout, or 20 s if only another region had it. Each unresponsive node costs 3 s, and
//     other regions are tried after a slow upstream.
//   - Absence: A client gets a 404 or 410 only if upstream lacked the object or reported it as
//     absent within the last two minutes. Purged versions and clients that disable fetching are
//     exempt.
//
// # Plans with unequal regions
//
// TestSeedsSatisfyTheRegionInvariants runs two to four regions of one to three nodes
// (generateRegionPlan), while upstream publishes a version every few seconds. A routeFault affects
// a region's or node's route to the modules, the checksum database or both. Requests on that route
// are slow, rate limited, refused or dropped, sometimes in the middle of a zip. Gateways restart
// while their seeds or all nodes are unreachable. Regions are added, retired and lost, versions are
// imported in one region, upstream deletes a tag, and regions have --fetch nearest or shared
// or, in a third of the plans, local or remote:
//
//	RINGMODTEST_SUITE=long go test ./test/sim -run TestSeedsSatisfyTheRegion -seeds 300
//
// The invariants above apply, with three changes to I3. The fetches of a region with --fetch nearest or local
// are counted separately. While a route has a fault and for 3 min afterwards, each region may fetch
// a file, and mutable responses are not counted. A fetch counts as failed if it ends while a route
// to the checksum database is down. Probes of a route never count as fetches. In addition:
//
//   - R1: A request succeeds if its gateway can reach a rank whose route works during the request,
//     unless upstream rate limited the file. Nodes with --fetch local or remote count only for
//     their own region. The node must have been reachable for a minute, but there is no grace
//     period for routes. A restarted gateway may fail requests for 5 s.
//   - R2: A gateway that reaches no node serves public modules from upstream, even after a restart.
//     Like Availability, R1 and R2 allow 503 for a .mod or .info file that upstream lacks.
//     R2 also allows it for such a zip.
//   - R3: From 15 s after the nodes have encountered a fault, requests take at most 3 s if another
//     node can fetch. A node whose route has been slow for ten requests does not fetch for a faster
//     region.
//   - R4: If no route has had a fault for 3 min, a file is fetched once (as counted for I3), even if a region is added
//     or retired between two requests.
//   - R5: A request that gets a 429 is not retried from another region.
//   - R6: Every drain finishes. At that moment, the node's region has the full number of copies of
//     its files, or another region does if the node was the last in its region.
//   - R7: When the members have been connected and a module unchanged for 130 s, all gateways
//     return the same list and @latest. They list and serve imported versions, unless the importing
//     region is lost.
//   - R8: A region with --fetch local fetches for another region only if that region's gateway can
//     use no other node. A region with --fetch remote does not use upstream if, for a minute, it
//     has been able to reach a node with --fetch nearest or shared and a working route.
//   - R9: If no route has had a fault for 3 min, no other region fetches for one with --fetch nearest.
//
// R3, R4, R5 and R9 apply only while all members are connected and none has just joined or left.
//
// # Plans with an archive
//
// TestSeedsSatisfyTheArchiveInvariants runs another kind of plan (generateArchivePlan) on the same
// cluster. The nodes share an in-memory archive with a file:// URL. CI publishes through the
// gateways, operators import and purge through the admin service, and upstream deletes versions and
// moves private tags. In most plans, the disks are smaller than the largest import, and half of the
// plans use readahead. The archive returns errors for one call, one object, one node or everything,
// responds slowly, loses write responses, refuses deletes, truncates objects, and looks empty like
// an unmounted directory. A failing seed prints its plan and timeline:
//
//	RINGMODTEST_SUITE=long go test ./test/sim -run TestSeedsSatisfyTheArchive -seeds 300
//
// A ledger records the contents of upstream and the archive and every response. It must satisfy
// these invariants, in which "stable" means that all members have been able to reach each other and
// upstream for 90 s:
//
//   - A1: A version that was acknowledged as published or imported is served, listed and kept in
//     the archive until it is purged. Requests may fail only while the cluster is not stable or
//     within 90 s of an archive fault.
//   - A2: A file's content does not change unless the file is purged. The exception is a tag that
//     moves before the archive has the file, because downloads do not wait for archive writes.
//   - A3: A 404 or 410 requires a purge, or a report of absence from both upstream and the archive
//     within the lifetime of negative cache entries. While the archive fails, nodes may rely on
//     their own catalogs of it, as long as the result is correct. A stable cluster serves a
//     published version within 3 s.
//   - A4: When a purge reports success, the archive no longer has the files. From 3 s later, a
//     stable cluster does not serve them. After the purge is lifted, the old content does not
//     return, or block a publish, unless upstream or a user supplies it again.
//   - A5: Whatever the state of the archive, a stable cluster serves the public modules that
//     upstream has, and returns 404 for the paths that go get probes.
//
// The plans omit two faults that a node cannot detect: a truncated private go.mod, and an archive
// that is unmounted while a node starts with an empty data directory.
//
// # Plans with a vulnerability database
//
// TestSeedsSatisfyTheVulnDBInvariants kills, freezes and partitions members and corrupts their
// database snapshots. Meanwhile, the database's source fails or serves an old version, and an
// operator imports old and new snapshots:
//
//   - V1: The source receives no request before the database is first used.
//   - V2: No member loses its snapshot or goes back to an older one, unless its file was corrupted.
//   - V3: One refresh interval and 5 min after healing, every member has the source's newest
//     version.
//   - V4: Without faults, the cluster checks the source once per interval (5 min here, not an
//     hour).
//
// # Plans with queries
//
// TestSeedsSatisfyTheCoverageInvariants checks that an answer is either right or marked partial
// (generateCoveragePlan). Four readers download zips under "vulnerable: deny" from one to five
// nodes, with or without an archive. Members fail, lose their disks, join, drain and are
// partitioned, and operators purge versions and import modules and database snapshots. The main
// database and two directories of records fail or get new records, some of them malformed, and one
// directory is added by restarting the nodes. Meanwhile, gateways and nodes are asked for findings,
// users, the versions in use and rule decisions:
//
//	RINGMODTEST_SUITE=long go test ./test/sim -run TestSeedsSatisfyTheCoverage -seeds 300
//
// The answers are compared with a model that knows every download and record (coverageModel). The
// cluster is "calm" while all members run, agree on membership and are connected.
//
//   - C1: An answer that is neither an error nor marked partial has every finding, reader,
//     dependent and denial of the model, except those listed below.
//   - C2: No answer, even a partial one, has an entry that the model lacks.
//   - C3: Once every node has reported a malware record, and while one of their disks survives, its
//     version is not served. A gateway that was already running is exempt until the cluster has
//     been calm for 20 s.
//   - C4: Within 4 min after healing, every member answers every query completely. The only gap
//     that may remain is for lost downloads, and only if a disk was lost while the cluster kept a
//     single copy or had not been calm for 20 s.
//   - C5: Before that, at least three complete answers have entries.
//
// C1 allows an answer to omit:
//
//   - A download whose record is queued on its gateway, for up to 20 calm seconds (35 after a
//     network partition), or was queued when the gateway ended.
//   - A download from before a disk loss that no other node can notice, because none has been in a
//     calm cluster with that disk, or from the 20 calm seconds after such a loss.
//   - A record that was published after the time at which the answer says that its database was
//     checked, until C4 applies. If that is the time of an imported snapshot, it counts only for the
//     main database.
//   - In a rules check, the records of an added directory, with the exemption of C3.
//   - A dependent that was imported before a disk was lost.
//   - In a list, a purged version, until 90 calm seconds after the purge is lifted.
//
// # Plans with version ages
//
// TestSeedsSatisfyTheAgeInvariants publishes versions while members restart, crash, freeze, lose
// their disks and are partitioned, on disks that are too small for all zips. It then exports the
// evidence of the versions' ages and imports it into a second cluster. Odd seeds have a checksum
// database, and even seeds count ages from when the cluster first saw a version:
//
//   - G1: No gateway dates a version earlier than its publication.
//   - G2: Once the gateways agree on an age, none reports a younger one. A request may fail
//     instead.
//   - G3: After healing and a settling time (ageSettling), all gateways report the same, known age.
//   - G4: After the import, the second cluster reports the ages of the first.
//
// TestSeedsKeepAndStartAgesThatNobodyRequested uses the same cluster:
//
//   - G5: A version counts from its download, even if every node is drained or loses its disk
//     before the first request for an age.
//   - G6: A version that a list hides comes of age without a download.
//
// # Plans with restarts and keys
//
// TestSeedsSatisfyTheStatusInvariants runs clusters with rotated keys through power failures after which
// only some members return, emptied nodes, lost and replaced gateways, retired key files and clones:
//
//   - S1: A node reports ok only if every member that was not removed is up and has the current key.
//     The failure of a running member may take detectionTime to show.
//   - S2: A node reports ok only if each module file that is older than that is on all its replicas.
//   - S3: The status returns to ok after a repair, and stays ok if a gateway stops or is replaced.
//   - S4: The original of a cloned node keeps running, and the clone exits.
//   - S5: A purge names exactly the member that is frozen, and no other gateway serves the file.
//   - S6: The status reports a member whose --private differs, and no node without its pattern sends a matching name upstream.
//   - S7: A new cluster serves downloads while a seed is absent. Its queries are complete exactly if most seeds are up.
//
// TestSeedsSatisfyTheImportInvariant imports two contents of private versions into that cluster, which has no archive:
//
//   - I1: Only one content is acknowledged, whichever nodes are down, are cut off or import concurrently.
//   - I2: A new version is acknowledged exactly if the importing node reaches most nodes.
//
// TestSeedsKeepTheLastCopy fills small disks again and again, while nodes join, drain, restart and lose their disks or indexes:
//   - K1: A version that no source has, and that was imported or found deleted, is on all its replicas once
//     anti-entropy has run. It therefore stays retrievable while any of their disks survives.
//
// # Edges and copying regions
//
// TestSeedsSatisfyTheSiteInvariants adds an edge and a region with --copy all to that cluster:
//   - E1: An edge that is cut off serves what it has served before, also after a restart and under rules.
//   - E2: A purge names an edge that is cut off. After its return, the edge neither serves nor stores the files.
//   - E3: A damaged, failing or hung disk cache fails no request.
//   - E4: After 72 hours without a node, an edge serves nothing.
//   - E5: A region that reports to have caught up has each module file on all its replicas, and no purged one.
//   - E6: Copying makes no upstream request.
//
// # A busy day
//
// TestBusyDayFailsNoRequestAndKeepsTheLimits runs the load of test/internal/workday on 1 to 30 nodes,
// with the real upstream client and its limits. No request to a healthy source may fail, each file is
// fetched once, and the hosts see no more requests than the limits allow. With -v, it prints the
// clients' delays, and TestMoreNodesFetchMoreFromASlowProxy the throughput of 3 and 12 nodes.
//
// # On call
//
// TestOrdinaryLifeFiresNoAlert and TestIncidentIsReportedUnderItsCauseAndAlertsOnlyWhileItLasts run episodes
// on three nodes and two gateways. They read the status and scrape the members every 15 s, and give the
// metrics and the shipped alert rules to promtool. The short tests run only some of the episodes.
//
// # Large clusters
//
// TestSeedsConvergeCheaplyAfterAMassJoin grows a cluster with every feature in use from 5 to 25
// nodes, and bounds the convergence time and each node's messages, view builds and connections.
// TestLargeClusterConvergesAndIdlesCheaply does the same for 75, or -nodes. Both print figures with -v.
package sim
