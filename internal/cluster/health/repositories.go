package health

import (
	"maps"
	"slices"

	"github.com/ringmod/ringmod/internal/textfmt"
)

// credentialsRejected returns a finding for each entry and each host that rejects it.
func credentialsRejected(c *cluster) (found []finding) {
	byEntry, isProxy := make(map[string]observations), make(map[string]bool)
	for _, m := range c.current {
		for _, r := range m.GetReport().GetRejectedCredentials() {
			if byEntry[r.GetEntry()] == nil {
				byEntry[r.GetEntry()] = observations{}
			}
			isProxy[r.GetEntry()] = r.GetRoute() != ""
			byEntry[r.GetEntry()].add(r.GetHost(), m.GetMember().GetId(), r.GetDetail(), r.GetAge().AsDuration(), 0)
			if !r.GetUncertain() {
				byEntry[r.GetEntry()][r.GetHost()].certain = true
			}
		}
	}
	for _, entry := range slices.Sorted(maps.Keys(byEntry)) {
		kind, thing, cure := "code host", "repository", ""
		if isProxy[entry] {
			kind, thing, cure = "proxy", "module", "Replace the token in the netrc file, or repair the command in --upstream-auth. Credentials in the proxy's URL need a restart."
		}
		for _, host := range byEntry[entry].sorted() {
			found = append(found, finding{
				who:  c.group(unique(host.reporters)...),
				cure: cure,
				values: placeholders{
					"kind": kind, "entry": entry, "host": host.name, "age": textfmt.Duration(host.age), "error": host.lastError,
					"doubt": host.doubt(thing),
				},
			})
		}
	}
	return found
}

func gitUnusable(c *cluster) (found []finding) {
	byError := make(map[string][]string)
	for _, m := range c.current {
		if text := m.GetReport().GetGitError(); text != "" {
			byError[text] = append(byError[text], m.GetMember().GetId())
		}
	}
	for _, text := range slices.Sorted(maps.Keys(byError)) {
		found = append(found, finding{who: c.group(byError[text]...), values: placeholders{"error": text}})
	}
	return found
}
