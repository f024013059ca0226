package seeds

type failure struct {
	seed  uint64
	cause string
}

// failed lists the seeds that once failed, by test. A seed reproduces its plan only while the
// generator makes the same sequence of random choices, so new choices must be added at the end.
var failed = map[string][]failure{
	"TestSeedsSatisfyTheCoreInvariants": {
		{4, "a write to a broken stream failed before the reader saw the error, and grpc-go spun (internal/cluster/member/membertest)"},
		{18, "a returning coordinator fetched a checksum record that a node in its region had (node/peer)"},
		{27, "a returning coordinator fetched a checksum record that a node in its region had (node/peer)"},
		{33, "the count of a machine's boots had a data race (test/sim)"},
		{44, "NotCached from a cache-only request was returned to the client when all coordinators were down (gateway/cluster)"},
		{102, "a member that left a partition gossiped that live nodes were dead (test/sim)"},
		{135, "upstream disconnected during a fill, and no member looked for copies in other regions (gateway/cluster)"},
		{185, "upstream sent shorter content, and no member looked for copies in other regions (gateway/cluster)"},
		{221, "a list was reported as stale while upstream had lost the module (test/sim)"},
		{431, "a thawed node gossiped that a live node was dead (test/sim)"},
		{850, "a zip was repeatedly evicted before the waiting client could open it (node)"},
		{987, "a new coordinator's fetch was reported as unneeded before all members had seen the change (test/sim)"},
		{1036, "a purge made a gateway drop its responses for other modules and return older ones (gateway)"},
		{1078, "a purge made a gateway drop its responses for other modules and return older ones (gateway)"},
		{1448, "a gateway fetched from upstream because gossip reported the only responsive node as dead (gateway/cluster)"},
		{1487, "the age of a list was counted from the end of a slow body (node)"},
		{1769, "two nodes that had lost the same copies each fetched them from upstream (node/scrub)"},
		{1936, "a node that was killed and moved in its first minute had saved only its seeds, which were gone (internal/cluster/member)"},
		{1970, "a node fetched a lost copy from upstream although another region had it (node/scrub)"},
		{2077, "a checksum lookup went to another region's coordinator before the local one (node/peer)"},
		{2327, "a corrupt zip was aborted after too much was sent to resume from a copy (test/sim)"},
		{2506, "the timeouts for two unresponsive regions added up (gateway/cluster)"},
		{2537, "a client that joined a failing fill was not served the copy that had arrived earlier (gateway/cluster)"},
		{2712, "a region lost most of its nodes, and the simulated operator did not forget them (test/sim)"},
		{3067, "a gateway without nodes kept corrupt upstream content in memory (gateway)"},
		{3396, "a disk failed during a fill of corrupt content, and no member looked for a copy (gateway/cluster)"},
		{4259, "a node that had moved to an empty machine was given only seeds that were permanently gone (test/sim)"},
		{4319, "a remote coordinator fetched the .info of the version before a purged one, although the requesting region had it (node)"},
		{4599, "the latency check did not allow for a fill stalled by a partition from upstream (test/sim)"},
		{4774, "a coordinator's disk failed in the middle of a fill, and the next one remembered that the new version was absent (gateway/cluster)"},
	},
	"TestSeedsSatisfyTheArchiveInvariants": {
		{7142, "a gateway cached a version list from a node that then lost its disk"},
	},
	"TestSeedsSatisfyTheRegionInvariants": {
		{182, "a node with --fetch remote stopped while another region was fetching a file for it"},
		{624675, "clients hung on their idle connections to a gateway whose power had failed (test/sim)"},
	},
	"TestSeedsSatisfyTheCoverageInvariants": {
		{83, "a node restarted behind a network partition and knew no other node"},
		{103, "a node restarted behind a network partition and knew no other node"},
		{202, "a restarted node did not report the nodes that it had known and not found again; a rules check named a database that arrived after its decisions"},
		{312335, "a download record was expected before its gateway had noticed a broken connection (test/sim)"},
	},
	"TestSeedsGiveNoPrivateFileToAStrangerOrARevokedToken": {
		{624707, "rebuilt nodes confirmed a revocation while a gateway still waited on its dead connections"},
		{624712, "rebuilt nodes confirmed a revocation before one of the gateways had returned"},
		{624695, "rebuilt nodes confirmed a revocation before any gateway had returned"},
	},
	"TestSeedsKeepTheLastCopy": {
		{624819, "a version was evicted before upstream had withdrawn it (test/sim)"},
	},
	"TestGoSelectsTheBestAllowedVersion": {
		{113, "a version was promoted past one that retracts itself"},
		{294, "a version was promoted past one that retracts itself"},
	},
	"TestAnswersDependOnlyOnCurrentRefsAndStoredVersions": {
		{23, "a query produced a pseudo-version that the go command refuses"},
		{29, "cached lists omitted a version after its purge was lifted"},
		{416400, "a deleted tag that no client had requested was served, because it was the latest when the module's first zip was stored"},
		{416411, "such a tag kept its go.mod after it had moved"},
	},
}
