package sim

import (
	"errors"
	"net/http"
	"slices"
	"testing"
	"time"

	"golang.org/x/mod/module"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// coverageHistory is a model in which ada downloads a vulnerable library at 10 s, an application that
// requires the library is imported at 20 s, and each query gets the right answer at 100 s.
type coverageHistory struct {
	coverageModel

	start            time.Time
	library, malware module.Version
	download         *zipRequest
	flaw, report     *advisory
	answerTo         map[queryKind]*answer
}

func newCoverageHistory() *coverageHistory {
	h := &coverageHistory{
		start: time.Unix(1e9, 0), library: libraryFamily.version(0, 0), malware: libraryFamily.version(1, 0), answerTo: map[queryKind]*answer{},
	}
	app := appFamily.version(0, 0)
	h.download = &zipRequest{period: h.between(10, 11), version: h.library, reader: "ada", status: http.StatusOK, delivered: h.at(12)}
	h.flaw = &advisory{id: "GO-1", feed: mainFeed, module: h.library.Path, introduced: "v1.0.0", fixed: "v1.1.0", published: h.at(0)}
	h.report = &advisory{
		id: "MAL-1", feed: firstFeed, module: h.malware.Path, introduced: "v1.0.0", fixed: "v1.1.0", published: h.at(0),
		malware: true, stored: periods{{from: h.at(5)}},
	}
	h.coverageModel = coverageModel{
		zips: []*zipRequest{h.download}, advisories: []*advisory{h.flaw, h.report},
		dependents: []*dependent{{h.between(20, 21), app, h.library}},
		purges:     map[module.Version]*period{}, feeds: map[string]time.Time{mainFeed: h.at(1), firstFeed: h.at(1)},
	}
	reader, finding := fact{h.library, factReader, "ada"}, fact{h.library, factFinding, "GO-1"}
	for kind, facts := range map[queryKind][]fact{
		vulnsInUse: {finding, reader},
		vulnsGiven: {finding, reader, {h.malware, factFinding, "MAL-1"}},
		usesQuery:  {reader, {h.library, factDependent, app.String()}},
		listInUse:  {{h.library, factInUse, ""}, reader},
		rulesCheck: {{h.malware, factDenied, ""}},
	} {
		h.answerTo[kind] = &answer{period: h.between(100, 101), kind: kind, booted: h.at(2), versions: allVersions(), checked: h.at(60), facts: facts}
		h.answers = append(h.answers, h.answerTo[kind])
	}
	return h
}

func (h *coverageHistory) at(second int) time.Time {
	return h.start.Add(time.Duration(second) * time.Second)
}

func (h *coverageHistory) between(from, to int) period { return period{h.at(from), h.at(to)} }

// omit removes the facts of the given kinds from an answer.
func (h *coverageHistory) omit(query queryKind, kinds ...factKind) *answer {
	a := h.answerTo[query]
	a.facts = slices.DeleteFunc(a.facts, func(f fact) bool { return slices.Contains(kinds, f.kind) })
	return a
}

func (h *coverageHistory) invent(query queryKind, f fact) {
	h.answerTo[query].facts = append(h.answerTo[query].facts, f)
}

// serveMalware adds a download of the malware at 90 s, through a gateway that started at booted.
func (h *coverageHistory) serveMalware(booted int) {
	h.zips = append(h.zips, &zipRequest{period: h.between(90, 91), booted: h.at(booted), version: h.malware, status: http.StatusOK})
}

// settleWithGap makes an answer a partial one of a settled cluster.
func (h *coverageHistory) settleWithGap(reason ringmodv1.GapReason) {
	a := h.answerTo[usesQuery]
	a.settled, a.partial, a.gaps = true, true, []*ringmodv1.Gap{{Reason: reason}}
}

func TestCoverageChecksReportExactlyTheViolatedInvariant(t *testing.T) {
	t.Parallel()
	const lostDownloads = ringmodv1.GapReason_GAP_REASON_LOST_DOWNLOADS
	for _, tt := range []struct {
		name, want string
		change     func(h *coverageHistory)
	}{
		{"right answers", "", func(*coverageHistory) {}},
		{"missing finding in use", "C1", func(h *coverageHistory) { h.omit(vulnsInUse, factFinding, factReader) }},
		{"missing finding of a given version", "C1", func(h *coverageHistory) { h.omit(vulnsGiven, factFinding, factReader) }},
		{"finding without its reader", "C1", func(h *coverageHistory) { h.omit(vulnsGiven, factReader) }},
		{"missing dependent", "C1", func(h *coverageHistory) { h.omit(usesQuery, factDependent) }},
		{"missing version in use", "C1", func(h *coverageHistory) { h.omit(listInUse, factInUse, factReader) }},
		{"missing denial", "C1", func(h *coverageHistory) { h.omit(rulesCheck, factDenied) }},
		{"omission that is marked partial", "", func(h *coverageHistory) { h.omit(usesQuery, factReader).partial = true }},
		{"error during the faults", "", func(h *coverageHistory) { h.omit(usesQuery, factReader).err = errors.New("unavailable") }},
		{"missing reader whose record is still queued", "", func(h *coverageHistory) {
			h.download.delivered = h.at(102)
			h.omit(usesQuery, factReader)
		}},
		{"missing reader after a loss that has a witness", "C1", func(h *coverageHistory) {
			h.losses = []diskLoss{{at: h.at(50)}}
			h.omit(usesQuery, factReader)
		}},
		{"missing reader after a total loss", "", func(h *coverageHistory) {
			h.losses = []diskLoss{{at: h.at(50), total: true}}
			h.omit(usesQuery, factReader)
		}},
		{"missing reader who downloaded again after a total loss", "C1", func(h *coverageHistory) {
			h.losses = []diskLoss{{at: h.at(50), total: true}}
			h.zips = append(h.zips, &zipRequest{period: h.between(80, 81), version: h.library, reader: "ada", status: http.StatusOK, delivered: h.at(82)})
			h.omit(usesQuery, factReader)
		}},
		{"missing reader of a purged version", "C1", func(h *coverageHistory) {
			h.purges[h.library] = &period{from: h.at(50)}
			h.omit(usesQuery, factReader)
		}},
		{"list without a purged version", "", func(h *coverageHistory) {
			h.purges[h.library] = &period{from: h.at(50)}
			h.omit(listInUse, factInUse, factReader)
		}},
		{"list without a version whose purge was lifted", "C1", func(h *coverageHistory) {
			h.purges[h.library] = new(h.between(1, 2))
			h.omit(listInUse, factInUse, factReader)
		}},
		{"missing record from before the stated check", "C1", func(h *coverageHistory) {
			h.report.published = h.at(50)
			h.omit(rulesCheck, factDenied)
		}},
		{"missing record from after the stated check", "", func(h *coverageHistory) {
			h.report.published = h.at(70)
			h.omit(rulesCheck, factDenied)
		}},
		{"outdated database after healing", "C1", func(h *coverageHistory) {
			h.report.published = h.at(70)
			h.omit(rulesCheck, factDenied).settled = true
		}},
		{"missing record of a feed that was added after the stated check", "C1", func(h *coverageHistory) {
			h.feeds[firstFeed] = h.at(70)
			h.omit(rulesCheck, factDenied)
		}},
		{"missing record of a feed that the gateway cannot know yet", "", func(h *coverageHistory) {
			h.feeds[firstFeed] = h.at(90)
			h.omit(rulesCheck, factDenied)
		}},
		{"reader who never downloaded", "C2", func(h *coverageHistory) { h.invent(usesQuery, fact{h.library, factReader, "bob"}) }},
		{"finding of an unaffected version", "C2", func(h *coverageHistory) { h.invent(vulnsGiven, fact{libraryFamily.version(0, 1), factFinding, "GO-1"}) }},
		{"finding of a version that is not in use", "C2", func(h *coverageHistory) { h.invent(vulnsInUse, fact{h.malware, factFinding, "MAL-1"}) }},
		{"denial for an unreviewed record", "C2", func(h *coverageHistory) { h.invent(rulesCheck, fact{h.library, factDenied, ""}) }},
		{"refused download that counts as use", "C2", func(h *coverageHistory) { h.download.status = http.StatusForbidden }},
		{"served malware", "C3", func(h *coverageHistory) { h.serveMalware(2) }},
		{"malware served by a gateway that was never connected long enough", "", func(h *coverageHistory) {
			h.disturbances = periods{h.between(6, 30), h.between(40, 80)}
			h.serveMalware(2)
		}},
		{"malware served by a restarted gateway during a fault", "C3", func(h *coverageHistory) {
			h.disturbances = periods{{from: h.at(6)}}
			h.serveMalware(80)
		}},
		{"malware served after all copies of its record were lost", "", func(h *coverageHistory) {
			h.report.stored = periods{h.between(5, 50)}
			h.serveMalware(80)
		}},
		{"error after healing", "C4", func(h *coverageHistory) { h.answers[0].settled, h.answers[0].err = true, errors.New("unavailable") }},
		{"lost downloads without a loss", "C4", func(h *coverageHistory) { h.settleWithGap(lostDownloads) }},
		{"lost downloads after the loss of a redundant disk", "C4", func(h *coverageHistory) {
			h.losses = []diskLoss{{at: h.at(50), redundant: true}}
			h.settleWithGap(lostDownloads)
		}},
		{"lost downloads after the loss of the only copy", "", func(h *coverageHistory) {
			h.losses = []diskLoss{{at: h.at(50)}}
			h.settleWithGap(lostDownloads)
		}},
		{"another gap after the loss of the only copy", "C4", func(h *coverageHistory) {
			h.losses = []diskLoss{{at: h.at(50)}}
			h.settleWithGap(ringmodv1.GapReason_GAP_REASON_FEED)
		}},
		{"answers that are always partial", "C5", func(h *coverageHistory) {
			for _, a := range h.answers {
				a.partial = true
			}
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			h := newCoverageHistory()
			tt.change(h)
			found := h.check(h.start)
			if (len(found) == 0) != (tt.want == "") || slices.ContainsFunc(found, func(v violation) bool { return v.invariant != tt.want }) {
				t.Errorf("got %v, want only violations of %q", found, tt.want)
			}
		})
	}
}
