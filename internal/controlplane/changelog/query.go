package changelog

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/policy"
	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/target"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func newestFirst(a, b *change) int { return compare(b, a) }

// event identifies a state that resulted from a change.
type event struct {
	kind string
	id   uint64
}

func eventOf(c *change) event { return event{c.GetKind(), c.GetEvent()} }

// entries returns those of some kinds, or of all, and for each kind the time of the newest dropped one.
func (l *Log) entries(kinds ...string) (all []*change, dropped map[string]*timestamppb.Timestamp) {
	dropped = map[string]*timestamppb.Timestamp{}
	l.mu.Lock()
	defer l.mu.Unlock()
	for kind, s := range l.kinds {
		switch {
		case len(kinds) > 0 && !slices.Contains(kinds, kind):
		case fits(len(s.entries), s.bytes):
			all = append(all, s.entries...)
		default:
			all = append(all, s.entries[1:]...)
			dropped[kind] = s.entries[0].GetTime()
		}
	}
	return all, dropped
}

// Select returns the matching entries of some kinds as they are stored, newest first. The caller must not modify them.
func (l *Log) Select(match func(*change) bool, kinds ...string) []*change {
	all, _ := l.entries(kinds...)
	all = sliceutil.Filter(all, match)
	slices.SortFunc(all, newestFirst)
	return all
}

// Unknown returns the changes whose events have no entry.
func (l *Log) Unknown(changes []*change) []*change {
	if len(changes) == 0 {
		return nil
	}
	all, _ := l.entries(sliceutil.Unique(sliceutil.Map(changes, (*change).GetKind))...)
	known := map[event]bool{}
	for _, c := range all {
		known[eventOf(c)] = true
	}
	return sliceutil.Filter(changes, func(c *change) bool { return !known[eventOf(c)] })
}

// List answers req from the entries, and from those inferred changes that have no entry.
func (l *Log) List(req *ringmodv1.ListChangesRequest, inferred ...*change) *ringmodv1.ListChangesResponse {
	all, dropped := l.entries(req.GetKinds()...)
	maps.DeleteFunc(dropped, func(_ string, at *timestamppb.Timestamp) bool { return at.AsTime().Before(req.GetSince().AsTime()) })
	recorded := map[event]bool{}
	for _, c := range all {
		if !c.GetInferred() {
			recorded[eventOf(c)] = true
		}
	}
	losses, _ := l.entries(LostDisk)
	for _, c := range losses { // the node cannot know that it had a disk, and records a join
		recorded[event{Join, c.GetEvent()}] = true
	}
	var found []*change
	for _, c := range append(all, l.Unknown(inferred)...) {
		redundant := c.GetInferred() && recorded[eventOf(c)]
		if !redundant && matches(c, req) {
			found = append(found, c)
		}
	}
	resp, size := &ringmodv1.ListChangesResponse{Dropped: dropped}, 0
	for _, parts := range slices.Backward(group(found)) {
		if req.GetPageToken() != "" && keyOf(parts[0]) >= req.GetPageToken() {
			continue
		}
		if n := len(resp.GetChanges()); n > 0 && (n == int(req.GetPageSize()) || size > maxBatch) {
			resp.NextPageToken = keyOf(resp.GetChanges()[n-1])
			break
		}
		c := combine(parts, req.GetSubject())
		size += proto.Size(c)
		resp.Changes = append(resp.Changes, c)
	}
	distinguish(resp.GetChanges(), all)
	return resp
}

// group returns the entries of each command, oldest first. Of several nodes' entries for one event, it keeps the first.
func group(changes []*change) (groups [][]*change) {
	type outcome struct {
		event

		subject string
	}
	seen, commands := map[outcome]bool{}, map[event]int{}
	slices.SortFunc(changes, compare)
	for _, c := range changes {
		result, command := outcome{eventOf(c), c.GetSubject()}, event{c.GetKind(), cmp.Or(c.GetCommand(), c.GetId())}
		if c.GetEvent() != 0 && seen[result] {
			continue
		}
		seen[result] = true
		if i, ok := commands[command]; ok && groups[i][0].GetActor().GetId() == c.GetActor().GetId() {
			groups[i] = append(groups[i], c)
			continue
		}
		commands[command] = len(groups)
		groups = append(groups, []*change{c})
	}
	return groups
}

// combine returns a new entry with the items of all parts or, if some match the subject, with those.
func combine(parts []*change, subject string) *change {
	c := proto.CloneOf(parts[0])
	for _, part := range parts[1:] {
		c.Detail = cmp.Or(c.GetDetail(), part.GetDetail())
		c.Items = append(c.Items, part.GetItems()...)
		c.OmittedItems += part.GetOmittedItems()
	}
	if wanted := sliceutil.Filter(c.GetItems(), func(i *item) bool { return itemMatches(i, subject) }); len(wanted) > 0 {
		c.OmittedItems += uint32(len(c.GetItems()) - len(wanted))
		c.Items = wanted
	}
	limitItems(c)
	return c
}

// distinguish adds its ID to each shown actor whose name another one has too.
func distinguish(shown, all []*change) {
	ids, shared := map[string]string{}, map[string]bool{}
	for _, c := range all {
		if a := c.GetActor(); a.GetId() != "" {
			ids[a.GetName()] = cmp.Or(ids[a.GetName()], a.GetId())
			if ids[a.GetName()] != a.GetId() {
				shared[a.GetName()] = true
			}
		}
	}
	for _, c := range shown {
		if a := c.GetActor(); a.GetId() != "" && shared[a.GetName()] {
			a.Name += " [" + a.GetId() + "]"
		}
	}
}

func matches(c *change, req *ringmodv1.ListChangesRequest) bool {
	by, subject := req.GetBy(), req.GetSubject()
	isKind := len(req.GetKinds()) == 0 || slices.Contains(req.GetKinds(), c.GetKind())
	isActor := by == "" || by == c.GetActor().GetId() || strings.Contains(strings.ToLower(c.GetActor().GetName()), strings.ToLower(by))
	if !isKind || !isActor || c.GetTime().AsTime().Before(req.GetSince().AsTime()) {
		return false
	}
	firstWord, _, _ := strings.Cut(c.GetSubject(), " ")
	if subject == "" || subject == c.GetSubject() || Overlap(firstWord, subject) {
		return true
	}
	// An entry that was too large to store in full may concern any subject.
	return c.GetOmittedItems() > 0 || slices.ContainsFunc(c.GetItems(), func(i *item) bool { return itemMatches(i, subject) })
}

func itemMatches(i *item, subject string) bool {
	if subject == "" || i.GetName() == subject {
		return true
	}
	switch i.GetType() {
	case "rule", "exception":
		patterns, _, _ := strings.Cut(i.GetName(), " ")
		isBelow := func(pattern string) bool { return Overlap(pattern, subject) }
		path, _, _ := splitName(subject)
		isModule := strings.Contains(path, ".")
		return isModule && (module.MatchPrefixPatterns(patterns, path) || slices.ContainsFunc(strings.Split(patterns, ","), isBelow))
	case "version":
		return Overlap(i.GetName(), subject)
	default:
		return strings.EqualFold(i.GetName(), subject)
	}
}

// Overlap reports whether two names are equal, or select a common module version. See PurgeRecord.name for their forms.
func Overlap(a, b string) bool {
	pathA, versionA, belowA := splitName(a)
	pathB, versionB, belowB := splitName(b)
	sameModule := pathA == pathB || (belowA && strings.HasPrefix(pathB, pathA+"/")) || (belowB && strings.HasPrefix(pathA, pathB+"/"))
	return sameModule && (versionA == "" || versionB == "" || versionA == versionB)
}

func splitName(name string) (path, version string, below bool) {
	if escaped, _, isTarget := strings.Cut(name, "/@"); isTarget {
		path, _ = module.UnescapePath(escaped)
		t, _ := target.Parse(name) // a prefix of targets has no version
		return cmp.Or(path, name), t.Version, false
	}
	path, version, _ = strings.Cut(name, "@")
	path, below = strings.CutSuffix(path, "/...")
	return path, version, below
}

// OfModule returns the request for the latest changes of a module or version that one node knows.
func OfModule(name string) *ringmodv1.ListChangesRequest {
	return &ringmodv1.ListChangesRequest{Subject: name, Kinds: []string{Purge, Lift, Publish, Import}, PageSize: 10, Local: true}
}

// OfRules returns the request for the latest changes of the rules for a module that one node knows.
func OfRules(path string) *ringmodv1.ListChangesRequest {
	return &ringmodv1.ListChangesRequest{Subject: path, Kinds: []string{Settings, File}, PageSize: 100, Local: true}
}

// NewRequest returns the request for the filters that a person has entered. Each may be empty.
func NewRequest(subject, by, since string, kinds []string) (*ringmodv1.ListChangesRequest, error) {
	for _, kind := range kinds {
		if !slices.Contains(Kinds(), kind) {
			return nil, fmt.Errorf("unknown kind %.40q: the kinds are %s", kind, strings.Join(Kinds(), ", "))
		}
	}
	if strings.Contains(subject, "/") { // other subjects may name a member, token or person
		name, err := modname.Parse(subject)
		if err == nil {
			if err := name.Canonical(); err != nil {
				return nil, err
			}
			subject = name.String()
		} else if strings.Contains(subject, "@") {
			return nil, err
		}
	}
	at, err := parseSince(since)
	return &ringmodv1.ListChangesRequest{Subject: textfmt.Line(subject, MaxText), By: textfmt.Line(by, MaxText), Since: at, Kinds: kinds}, err
}

// parseSince parses a date in UTC, an RFC 3339 time, or a duration before now. It returns nil for "".
func parseSince(text string) (*timestamppb.Timestamp, error) {
	if text == "" {
		return nil, nil
	}
	for _, layout := range []string{time.DateOnly, time.DateTime, time.RFC3339} {
		if at, err := time.Parse(layout, text); err == nil {
			return timestamppb.New(at), nil
		}
	}
	age, err := policy.ParseAge(text)
	if err != nil {
		return nil, fmt.Errorf("%.40q is neither a duration such as 7d nor a date such as 2026-05-31", text)
	}
	return timestamppb.New(time.Now().Add(-age)), nil
}
