package healthtest

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/ring"
)

// problems holds, for each health code, a function that adds that problem to a healthy status.
var problems = []struct {
	code  string
	apply func(*ringmodv1.StatusResponse)
}{
	{"no-nodes", func(r *ringmodv1.StatusResponse) {
		r.Regions, r.Members = nil, []*ringmodv1.MemberStatus{{
			Member: &ringmodv1.Member{Id: "gw-eu", Region: "eu", Role: ringmodv1.Role_ROLE_GATEWAY, State: ringmodv1.MemberState_MEMBER_STATE_ACTIVE}, Up: true,
		}}
	}},
	{"join-failed", func(r *ringmodv1.StatusResponse) {
		m := node("eu-3", "eu")
		m.Member.State, m.Report.JoinError = ringmodv1.MemberState_MEMBER_STATE_JOINING, "192.0.2.1:8083: the peer has a different gossip key"
		r.MemberId, r.Members, r.Regions = "eu-3", []*ringmodv1.MemberStatus{m}, []*ringmodv1.RegionStatus{{Region: "eu"}}
	}},
	{"seed-missing", func(r *ringmodv1.StatusResponse) { find(r, "eu-1").Report.MissingSeeds = []string{"192.0.2.9:8083"} }},
	{"member-locked-out", func(r *ringmodv1.StatusResponse) {
		reports(r)[0].Rejections = []*ringmodv1.Rejection{{Peer: "gw-3", Role: ringmodv1.Role_ROLE_GATEWAY, Error: "its certificate does not match this machine's key"}}
	}},
	{"copies-unreachable", func(r *ringmodv1.StatusResponse) {
		join(r)
		r.Members, r.Regions = r.GetMembers()[:3], r.GetRegions()[:1]
		reports(r)[0].Gateways = reports(r)[0].GetGateways()[:1]
		down(r, 3*time.Minute, 4093, 1364, "eu-2", "eu-3")
	}},
	{"region-down", func(r *ringmodv1.StatusResponse) { down(r, 40*time.Second, 4093, 4093, "us-1", "us-2") }},
	{"node-down", func(r *ringmodv1.StatusResponse) {
		join(r)
		down(r, 70*time.Second, 2664, 0, "eu-3")
	}},
	{"too-few-nodes", func(r *ringmodv1.StatusResponse) {
		down(r, time.Hour, 0, 0, "us-2")
		find(r, "us-2").Member.State = ringmodv1.MemberState_MEMBER_STATE_FORGOTTEN
		r.GetRegions()[1].Nodes = 1
	}},
	{"gateway-down", func(r *ringmodv1.StatusResponse) {
		r.Members = append(r.Members, &ringmodv1.MemberStatus{
			Member: &ringmodv1.Member{Id: "gw-3", Region: "us", Role: ringmodv1.Role_ROLE_GATEWAY, State: ringmodv1.MemberState_MEMBER_STATE_ACTIVE, SpecHash: 7},
			Since:  durationpb.New(2 * time.Minute), Version: "v0.3.1",
		})
	}},
	{"upstream-down", func(r *ringmodv1.StatusResponse) {
		for _, m := range reports(r) {
			h := m.GetHosts()[0]
			h.State, h.Held = ringmodv1.HostState_HOST_STATE_DOWN, durationpb.New(20*time.Second)
			h.LastError, h.LastErrorAge = "connection refused", durationpb.New(12*time.Second)
			m.ChecksumDatabases[0].Unreachable, m.ChecksumDatabases[0].LastError = durationpb.New(time.Minute), "connection refused"
			m.Gateways[0].Failures, m.Gateways[0].LastError = 800, "mods.example.org is failing"
		}
	}},
	{"host-down", func(r *ringmodv1.StatusResponse) {
		m := reports(r)[2]
		m.Hosts = append(m.Hosts, &ringmodv1.HostReport{
			Host: "git.example.com", State: ringmodv1.HostState_HOST_STATE_DOWN, Requests: 40, LastError: "connection timed out", LastErrorAge: durationpb.New(time.Minute),
		})
	}},
	{"upstream-empty", sourceProblem(ringmodv1.SourceProblemKind_SOURCE_PROBLEM_KIND_ONLY_NOT_FOUND, "mods.example.org", "")},
	{"upstream-held", func(r *ringmodv1.StatusResponse) {
		h := reports(r)[1].GetHosts()[0]
		h.State, h.Held, h.LastError, h.LastErrorAge = ringmodv1.HostState_HOST_STATE_HELD, durationpb.New(45*time.Second), "429 Too Many Requests", durationpb.New(15*time.Second)
	}},
	{"sumdb-down", func(r *ringmodv1.StatusResponse) {
		for _, m := range reports(r)[:2] {
			m.ChecksumDatabases[0].Unreachable, m.ChecksumDatabases[0].LastError = durationpb.New(time.Minute), "no such host"
			m.Hosts = append(m.Hosts, &ringmodv1.HostReport{Host: "sum.golang.org", State: ringmodv1.HostState_HOST_STATE_DOWN, LastError: "no such host", LastErrorAge: durationpb.New(time.Second)})
		}
	}},
	{"no-route", func(r *ringmodv1.StatusResponse) {
		for _, m := range reports(r) {
			m.Routes = routes(ringmodv1.RouteState_ROUTE_STATE_FAILING, "mods.example.org: no response within 3s")
		}
	}},
	{"route-down", func(r *ringmodv1.StatusResponse) {
		find(r, "eu-1").Report.Routes = routes(ringmodv1.RouteState_ROUTE_STATE_OK, "")
		for _, id := range []string{"us-1", "us-2"} {
			m := find(r, id).GetReport()
			m.Routes = routes(ringmodv1.RouteState_ROUTE_STATE_FAILING, "mods.example.org: connection refused")
			m.GetHosts()[0].State = ringmodv1.HostState_HOST_STATE_DOWN
		}
	}},
	{"route-slow", func(r *ringmodv1.StatusResponse) {
		for _, id := range []string{"us-1", "us-2"} {
			find(r, id).Report.Routes = routes(ringmodv1.RouteState_ROUTE_STATE_SLOW, "responses take 510ms, and 26ms in the fastest region")
		}
	}},
	{"upstream-queue", func(r *ringmodv1.StatusResponse) {
		for _, m := range reports(r)[:2] {
			m.Hosts[0].Queue = &ringmodv1.HostQueue{Requests: 210, LongestWait: durationpb.New(40 * time.Second), Slots: 16, Setting: "--host-requests"}
		}
	}},
	{"sumdb-refused", func(r *ringmodv1.StatusResponse) {
		db := reports(r)[0].GetChecksumDatabases()[0]
		db.Trouble, db.TroubleAge = "forked", durationpb.New(2*time.Minute)
		db.Text = "its trees of 41000000 and 41000007 records contradict each other"
	}},
	{"sumdb-behind", func(r *ringmodv1.StatusResponse) {
		db := reports(r)[0].GetChecksumDatabases()[0]
		db.Trouble, db.TroubleAge = "older", durationpb.New(3*time.Hour)
		db.Text = "it answers with a tree head of 40999000 records, and one of 41000000 is known"
	}},
	{"gateway-without-nodes", func(r *ringmodv1.StatusResponse) {
		for _, m := range reports(r) {
			m.Gateways[1].Nodes, m.Gateways[1].Failures, m.Gateways[1].LastError = 0, 900, "no node can be reached"
		}
	}},
	{"settings-missing", func(r *ringmodv1.StatusResponse) {
		withSettings(r, &ringmodv1.SettingsSummary{})
		find(r, "eu-1").Report.Gateways[0].Settings = &ringmodv1.SettingsSummary{RequiresTokens: true, Unknown: true, Expires: true}
	}},
	{"gateway-errors", func(r *ringmodv1.StatusResponse) {
		for _, m := range reports(r) {
			m.Gateways[0].Failures, m.Gateways[0].LastError = 1250, "too many open files"
		}
	}},
	{"certificate-ended", func(r *ringmodv1.StatusResponse) {
		reports(r)[1].Certificates[0].NotAfter = timestamppb.New(Now.Add(-5 * time.Hour))
	}},
	{"certificate-ending", func(r *ringmodv1.StatusResponse) {
		for _, m := range reports(r) {
			m.Gateways[0].Certificates[1].NotAfter = timestamppb.New(Now.AddDate(0, 0, 12))
		}
	}},
	{"cluster-key-expiring", func(r *ringmodv1.StatusResponse) {
		SetKeys(r, "1", "e")
		for _, cert := range Certificates(r) {
			if cert.GetInUse() {
				cert.NotAfter = timestamppb.New(Now.AddDate(0, 0, 300))
			}
		}
	}},
	{"key-file-invalid", func(r *ringmodv1.StatusResponse) {
		reports(r)[1].Keys = &ringmodv1.KeyStatus{ReloadError: "open /etc/ringmod/node.key: permission denied"}
	}},
	{"credentials-rejected", func(r *ringmodv1.StatusResponse) {
		for _, m := range reports(r)[:2] {
			m.RejectedCredentials = []*ringmodv1.RejectedCredentials{{Entry: "git.example.com/team", Host: "git.example.com", Age: durationpb.New(time.Hour)}}
		}
	}},
	{"wrong-content", sourceProblem(ringmodv1.SourceProblemKind_SOURCE_PROBLEM_KIND_WRONG_CONTENT, "mods.example.org",
		"example.com/m@v1.0.0: downloaded content has hash h1:AAAA, but the checksum database has h1:BBBB")},
	{"clone-repeated", sourceProblem(ringmodv1.SourceProblemKind_SOURCE_PROBLEM_KIND_REPEATED_CLONES, "https://git.example.com/team/mono", "2.1 GiB in total")},
	{"git-unusable", func(r *ringmodv1.StatusResponse) {
		reports(r)[1].GitError = "/usr/bin/git is version 2.30.2"
	}},
	{"disk-read-only", func(r *ringmodv1.StatusResponse) {
		m := find(r, "eu-2")
		m.Member.ReadOnly, m.Report.DiskReadOnly, m.Report.PartitionsLacking, m.Report.DiskFree = true, true, 300, 0
		m.Report.DiskProblem, m.Report.DiskFix = "the disk of /var/lib/ringmod is full (no space left on device)", "free space there; until then nothing is stored"
	}},
	{"disk-unevictable", func(r *ringmodv1.StatusResponse) {
		m := reports(r)[0]
		m.DiskLimit, m.DiskUsed, m.DiskUnevictable, m.DiskFree = 30*gib, 32*gib, 32*gib, gib
	}},
	{"cache-squeezed", func(r *ringmodv1.StatusResponse) {
		m := reports(r)[0]
		m.DiskLimit, m.DiskUsed, m.DiskFree, m.EvictedUnused = 9*gib, 9*gib, gib/2, durationpb.New(3*time.Hour)
	}},
	{"capacity-low", outgrow},
	{"evicting-early", func(r *ringmodv1.StatusResponse) {
		reports(r)[2].RefetchedZips, reports(r)[3].RefetchedZips = 120, 85
	}},
	{"settings-differ", func(r *ringmodv1.StatusResponse) {
		m := find(r, "eu-2")
		m.Member.SpecHash, m.Report.Replicas = 8, 3
	}},
	{"private-differs", func(r *ringmodv1.StatusResponse) {
		for _, m := range r.GetMembers() {
			if m.GetReport() != nil {
				m.Report.PrivateDigest = new(uint64(7))
			}
		}
		find(r, "eu-2").Report.PrivateDigest = new(uint64(0))
	}},
	{"replicas-ignored", func(r *ringmodv1.StatusResponse) { find(r, "eu-2").Report.IgnoredReplicas = 3 }},
	{"fetch-differs", func(r *ringmodv1.StatusResponse) {
		find(r, "us-2").Member.Features = ring.Member{}.WithFetch(ring.FetchRemote).Features
	}},
	{"reload-failed", func(r *ringmodv1.StatusResponse) {
		find(r, "eu-2").Report.ReloadFailures = []*ringmodv1.LoadFailure{{Name: "--credentials", Error: "/etc/ringmod/credentials.yaml: line 3: duplicate key"}}
	}},
	{"settings-conflict", func(r *ringmodv1.StatusResponse) {
		withSettings(r, &ringmodv1.SettingsSummary{Current: []uint64{71, 72}, Number: 7})
	}},
	{"settings-restored", func(r *ringmodv1.StatusResponse) {
		withSettings(r, &ringmodv1.SettingsSummary{Current: []uint64{71}, Number: 7, Restored: true})
	}},
	{"cluster-settings-differ", func(r *ringmodv1.StatusResponse) {
		withSettings(r, &ringmodv1.SettingsSummary{Current: []uint64{71}, Number: 7})
		find(r, "us-2").Report.Settings = &ringmodv1.SettingsSummary{Current: []uint64{61}, Number: 6}
	}},
	{"tokens-invalid", func(r *ringmodv1.StatusResponse) {
		withTokens(r, &ringmodv1.TokensStatus{Digest: "7c211433f020", Error: "open /etc/ringmod/tokens: permission denied"})
	}},
	{"gateway-open", func(r *ringmodv1.StatusResponse) { withTokens(r, &ringmodv1.TokensStatus{}) }},
	{"tokens-differ", func(r *ringmodv1.StatusResponse) { withTokens(r, &ringmodv1.TokensStatus{Digest: "7c211433f020"}) }},
	{"issuer-down", func(r *ringmodv1.StatusResponse) {
		withTokens(r, &ringmodv1.TokensStatus{Digest: "2c26b46b68ff", Issuers: []*ringmodv1.LoadFailure{{Name: "https://login.example.com", Error: "connection refused"}}})
	}},
	{"rules-invalid", func(r *ringmodv1.StatusResponse) {
		withRules(r, &ringmodv1.RulesStatus{Digest: "5d41402abc4b", Error: `/etc/ringmod/rules.yaml: line 4: unknown key "min_age"`})
	}},
	{"rules-differ", func(r *ringmodv1.StatusResponse) { withRules(r, &ringmodv1.RulesStatus{}) }},
	{"rules-without-vulndb", func(r *ringmodv1.StatusResponse) {
		withRules(r, &ringmodv1.RulesStatus{Digest: "5d41402abc4b", DatabaseMissing: true})
	}},
	{"grpc-port-closed", func(r *ringmodv1.StatusResponse) { closePort(r, "grpc", ":8082", "connection refused") }},
	{"gossip-tcp-closed", func(r *ringmodv1.StatusResponse) { closePort(r, "gossip-tcp", ":8083", "connection timed out") }},
	{"gossip-udp-closed", func(r *ringmodv1.StatusResponse) { closePort(r, "gossip-udp", ":8083", "") }},
	{"large-packets-dropped", func(r *ringmodv1.StatusResponse) {
		reports(r)[0].ClosedPorts = []*ringmodv1.ClosedPort{{Member: "us-1", Port: "large-packets", Address: "192.0.2.3:8083"}}
	}},
	{"member-silent", func(r *ringmodv1.StatusResponse) { find(r, "us-2").Report = nil }},
	{"view-differs", func(r *ringmodv1.StatusResponse) { reports(r)[3].ViewDigest = 1 }},
	{"purges-differ", func(r *ringmodv1.StatusResponse) {
		for i, m := range reports(r) {
			m.PurgeDigest = new(uint64(min(i, 1)))
		}
	}},
	{"disk-cache-failing", func(r *ringmodv1.StatusResponse) {
		reports(r)[0].Gateways[0].DiskCache = &ringmodv1.DiskCacheReport{Used: 12 << 30, Limit: 50 << 30, Downloads: 800, Misses: 40, Error: "the disk is too slow"}
	}},
	{"copy-differs", func(r *ringmodv1.StatusResponse) { reports(r)[2].CopyAll = copying(0, time.Minute, false) }},
	{"copy-full", func(r *ringmodv1.StatusResponse) {
		reports(r)[2].CopyAll, reports(r)[3].CopyAll = copying(3<<30, time.Hour, true), copying(0, time.Minute, false)
	}},
	{"copy-behind", func(r *ringmodv1.StatusResponse) {
		reports(r)[2].CopyAll, reports(r)[3].CopyAll = copying(3<<30, time.Hour, false), copying(2<<30, time.Hour, false)
	}},
	{"copies-lost", func(r *ringmodv1.StatusResponse) {
		m := reports(r)[2]
		m.CannotRefetch = true
		m.Placements = []*ringmodv1.Placement{{Region: "eu", LostPartitions: 4093, Nodes: []*ringmodv1.PlacedNode{{Id: "eu-1", Lost: true}, {Id: "eu-2", Lost: true}}}}
	}},
	{"purges-lost", func(r *ringmodv1.StatusResponse) {
		reports(r)[0].GatewayRuns = []*ringmodv1.GatewayRun{{BootId: 1, Id: "gw-eu", Region: "eu", Uptime: durationpb.New(time.Hour), ExtraPurges: 3}}
	}},
	{"clock-differs", func(r *ringmodv1.StatusResponse) { reports(r)[1].Clock = timestamppb.New(Now.Add(5 * time.Minute)) }},
	{"region-of-one", func(r *ringmodv1.StatusResponse) {
		r.Members = append(r.Members, node("us-3", "uss"))
		r.Regions = append(r.Regions, &ringmodv1.RegionStatus{Region: "uss", Nodes: 1, NodesUp: 1})
		r.Members[4].Report.ChecksumDatabases = nil
	}},
	{"region-without-nodes", func(r *ringmodv1.StatusResponse) {
		for _, m := range reports(r) {
			m.Gateways[1].Region = "default"
		}
	}},
	{"node-joining", func(r *ringmodv1.StatusResponse) {
		m := join(r)
		m.Member.State, m.Since, m.Report.MovedPerMille, m.Report.PartitionsLacking = ringmodv1.MemberState_MEMBER_STATE_JOINING, durationpb.New(3*time.Minute), new(uint32(430)), 900
	}},
	{"node-leaving", func(r *ringmodv1.StatusResponse) {
		m := join(r)
		m.Member.State, m.Report.MovedPerMille = ringmodv1.MemberState_MEMBER_STATE_LEAVING, new(uint32(610))
	}},
	{"copies-missing", func(r *ringmodv1.StatusResponse) {
		reports(r)[1].PartitionsLacking, reports(r)[1].BytesLacking = 412, 5*gib/4
	}},
	{"copies-unchecked", func(r *ringmodv1.StatusResponse) {
		reports(r)[1].Comparing = true
	}},
	{"index-rebuilding", func(r *ringmodv1.StatusResponse) { reports(r)[0].RebuildingIndex = true }},
	{"copies-late", func(r *ringmodv1.StatusResponse) { reports(r)[0].ReplicationLag = durationpb.New(12 * time.Minute) }},
	{"archive-down", func(r *ringmodv1.StatusResponse) {
		for _, report := range withArchive(r)[:2] {
			report.Archive = archive(40, 90<<20, 25*time.Minute)
			report.Archive.Trouble, report.Archive.TroubleAge = "bucket modules at https://s3.example.com: Access Denied (403 AccessDenied)", durationpb.New(25*time.Minute)
		}
	}},
	{"archive-differs", func(r *ringmodv1.StatusResponse) { withArchive(r)[1].Archive = nil }},
	{"archive-damaged", func(r *ringmodv1.StatusResponse) {
		a := withArchive(r)[0].Archive
		a.BadFiles, a.BadFile = 1, "example.com/lib/@v/v1.0.0.zip: the archived file is damaged"
	}},
	{"archive-evicted", func(r *ringmodv1.StatusResponse) {
		a := withArchive(r)[0].Archive
		a.EvictedObjects, a.EvictedAge = 42, durationpb.New(2*time.Hour)
	}},
	{"archive-foreign", func(r *ringmodv1.StatusResponse) {
		withArchive(r)[0].Archive.ForeignFile = "example.com/Team/lib/@v/v1.0.0.zip"
	}},
	{"archive-late", func(r *ringmodv1.StatusResponse) { withArchive(r)[0].Archive = archive(81000, 9*gib, 26*time.Hour) }},
}

// withSettings gives all members the same shared settings.
func withSettings(r *ringmodv1.StatusResponse, s *ringmodv1.SettingsSummary) {
	for _, report := range reports(r) {
		report.Settings, report.Gateways[0].Settings, report.Gateways[1].Settings = s, s, s
	}
}

// withTokens gives gateway gw-eu a valid token file, and gateway gw-us the given status.
func withTokens(r *ringmodv1.StatusResponse, us *ringmodv1.TokensStatus) {
	for _, report := range reports(r) {
		report.Gateways[0].Tokens, report.Gateways[1].Tokens = &ringmodv1.TokensStatus{Digest: "2c26b46b68ff"}, us
	}
}

// withRules gives gateway gw-eu valid rules, and gateway gw-us the given rules status.
func withRules(r *ringmodv1.StatusResponse, us *ringmodv1.RulesStatus) {
	for _, report := range reports(r) {
		report.Gateways[0].Rules, report.Gateways[1].Rules = &ringmodv1.RulesStatus{Digest: "5d41402abc4b", Count: 3}, us
	}
}

// withArchive gives all nodes a healthy archive and returns their reports.
func withArchive(r *ringmodv1.StatusResponse) []*ringmodv1.MemberReport {
	for _, report := range reports(r) {
		report.Archive = &ringmodv1.ArchiveReport{Url: "s3://modules"}
	}
	return reports(r)
}

// archive returns the report of an archive with a backlog.
func archive(objects, bytes uint64, lag time.Duration) *ringmodv1.ArchiveReport {
	return &ringmodv1.ArchiveReport{Url: "s3://modules", Objects: objects, Bytes: bytes, Lag: durationpb.New(lag)}
}

// closePort makes a port of both nodes in region us unreachable from the nodes in region eu.
func closePort(r *ringmodv1.StatusResponse, port, addrSuffix, errText string) {
	for _, from := range reports(r)[:2] {
		for _, to := range []string{"us-1", "us-2"} {
			from.ClosedPorts = append(from.ClosedPorts, &ringmodv1.ClosedPort{Member: to, Port: port, Address: to + ".example.com" + addrSuffix, Error: errText, Age: durationpb.New(time.Minute)})
		}
	}
}

func routes(state ringmodv1.RouteState, cause string) []*ringmodv1.UpstreamRoute {
	return []*ringmodv1.UpstreamRoute{{Source: "public", State: state, Cause: cause, StateAge: durationpb.New(time.Hour)}}
}

func copying(missing uint64, lag time.Duration, full bool) *ringmodv1.CopyReport {
	return &ringmodv1.CopyReport{MissingBytes: missing, Lag: durationpb.New(lag), CaughtUp: true, Full: full}
}

func sourceProblem(kind ringmodv1.SourceProblemKind, source, detail string) func(*ringmodv1.StatusResponse) {
	return func(r *ringmodv1.StatusResponse) {
		r.GetMembers()[0].Report.SourceProblems = []*ringmodv1.SourceProblem{
			{Kind: kind, Source: source, Detail: detail, Count: 4, Age: durationpb.New(10 * time.Minute), LastAge: durationpb.New(time.Minute)},
		}
	}
}
