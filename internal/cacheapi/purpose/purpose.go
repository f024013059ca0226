// Package purpose says why a request was made, and what it may therefore do.
//
// Code that starts a request names its [Purpose]. All other code asks [Purpose.May] for a [Permission], and does
// not compare purposes. Package wire translates them for the protocol.
//
// A prefetch, which lacks [KeepPriority], also has a life cycle of its own: it can be rejected, dropped or promoted. The
// code for that asks IsPrefetch of its request or options.
//
// Work can continue as a client's although no client waits:
//
//   - A prefetched list is promoted once package direct has admitted it, because clients may share its listing. So is
//     the choice of a route to the checksum database, for which clients may wait.
//   - A completion that has had its turn copies the file, and forwards its checksum lookups, as a client would.
//
// A client that joins a completion's fill does not promote it.
package purpose

// Purpose is the reason for a request. Only the first three pass between members.
type Purpose uint8

// The purposes.
const (
	// Client is a request for which a client waits. It is the zero value.
	Client Purpose = iota
	// Prefetch is readahead's guess at a client's next request. It becomes Client when a client starts waiting for it.
	Prefetch
	// Completion fetches the small files that commands need in an outage; see package completion.
	Completion
	// Import stores a file that an operator has supplied.
	Import
	// Probe finds out at once whether a proxy responds.
	Probe
	// QueuedProbe finds that out within a host's limits. It is for code hosts, and for proxies that are down.
	// It is sent with cacheapi.Options.SkipThrottled, which overrides what it may do at a throttled host, and raises no alarm for a code host.
	QueuedProbe
	// Sample tests whether a source has a file that is already stored; see packages prober and audit.
	Sample
	// Audit is the periodic check for files that have changed upstream.
	Audit
)

// Permission is something that only some requests may do. Its value is the set of their purposes.
type Permission uint8

// May reports whether a request with purpose p has a permission.
func (p Purpose) May(permission Permission) bool { return permission&(1<<p) != 0 }

// Sets of purposes. The operator &^ means "except".
const (
	client      Permission = 1 << Client
	prefetch    Permission = 1 << Prefetch
	completion  Permission = 1 << Completion
	imports     Permission = 1 << Import
	probe       Permission = 1 << Probe
	queuedProbe Permission = 1 << QueuedProbe
	sample      Permission = 1 << Sample
	audit       Permission = 1 << Audit

	all = client | prefetch | completion | imports | probe | queuedProbe | sample | audit
)

// What a request may do to the cache.
const (
	// CountAsUse keeps the file from eviction, and counts a response with a version's file in the metrics.
	CountAsUse = client | imports
	// CountAsRemoteUse is CountAsUse for the working set of a node that serves another region.
	CountAsRemoteUse = client | imports | prefetch
	// CountAsDownload shows that somebody needs a zip, for capacity planning.
	CountAsDownload = client
	// MakePermanent stores the files of a private version, which fixes its content. Without it, a
	// request gets a provisional copy. A prefetch of such a file is rejected earlier.
	MakePermanent = client | imports
	// ShareResult lets later clients reuse a "not found", a repository's refs and the commit of a version.
	// Without it, a request cannot hide a tag that is pushed after it.
	ShareResult = all &^ (completion | sample)
	// ShareFailure lets later clients get a failed checksum lookup without a new request.
	ShareFailure = all &^ (completion | sample | prefetch)
	// CauseMoreWork has the module completed, and the fixes for a denied version searched.
	CauseMoreWork = all &^ (completion | sample)
)

// What a request may get.
const (
	// ReceiveZip gets the bytes of a zip. Without it, the zip is stored and the body is empty.
	ReceiveZip = all &^ prefetch
	// AcceptOldCopy is satisfied by a saved list or provisional copy of any age.
	AcceptOldCopy = completion
	// UseSubstitute gets a response that is derived from stored files, or a checksum file from another region, while a source fails.
	UseSubstitute = client
	// UseLastResort lets a gateway that reaches no node fetch the file itself.
	UseLastResort = all &^ completion
)

// How a request may use the capacity of nodes and sources.
const (
	// KeepPriority runs at normal priority. Without it, a request uses only spare capacity, and may be rejected or dropped.
	KeepPriority = all &^ prefetch
	// SkipPacer starts without waiting for the pace of background work.
	SkipPacer = all &^ completion
	// FailOver tries the next coordinator, and waits for nodes that do not respond.
	FailOver = all &^ prefetch
	// Queue waits for a host's slots and rate limit. Without it, a request needs no slot, and fails if the rate is used up.
	Queue = all &^ probe
	// WaitForThrottled waits for a paused host instead of failing.
	WaitForThrottled = all &^ (prefetch | probe | sample)
	// RetryThrottled is sent again after a host has throttled it. A completion or audit is too, while a client has joined it.
	RetryThrottled = client | imports | queuedProbe
	// LeaveThrottled moves a checksum request from a throttled proxy to another region.
	LeaveThrottled = all &^ (prefetch | completion | sample)
	// RetryProxy is repeated after a transient failure of a proxy.
	RetryProxy = all &^ probe
	// RetryRepository is repeated after a transient failure of a code host.
	RetryRepository = all &^ (probe | completion | sample)
	// RenewLogin runs the credential helper again after a 4xx response.
	RenewLogin = all &^ probe
	// UseRepository falls back to version control, which is enough for a list or @latest.
	UseRepository = all &^ probe
	// ReadRepository also does so for the files of a version.
	ReadRepository = all &^ (probe | prefetch)
	// IgnoreRobots is exempt from a code host's robots.txt.
	IgnoreRobots = all &^ audit
)

// What may be concluded from the result of a request.
const (
	// CountAgainstHost has failures recorded. Several that fail to connect mark a host as down, so that other requests back off.
	CountAgainstHost = all &^ (completion | sample)
	// RaiseAlarm lets a failure start a test of the source, whose result is reported by ringmod status.
	RaiseAlarm = all &^ (completion | sample | probe)
	// ProvideSample lets a file that a proxy has supplied be used for those tests.
	ProvideSample = all &^ probe
	// MeasureRoute counts in the measurements of the node's route to upstream.
	MeasureRoute = all &^ (completion | sample | imports)
	// DiagnoseNotFound has a "not found" examined for a false one.
	DiagnoseNotFound = all &^ (completion | sample | imports | prefetch)
	// LogWarning logs a failed fetch above the debug level. A completion's checksum mismatch is logged anyway.
	LogWarning = all &^ (completion | sample | imports | prefetch)
)
