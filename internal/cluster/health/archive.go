package health

import (
	"slices"
	"strconv"
	"time"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	archiveFailureGrace = 2 * time.Minute // an archive that has been failing for less time is reported with the verdict ok
	maxArchiveLag       = time.Hour       // the archive's backlog is reported once its oldest object has waited this long
)

func archiveDown(c *cluster) []finding {
	failing := func(m *ringmodv1.MemberStatus) time.Duration {
		return m.GetReport().GetArchive().GetTroubleAge().AsDuration()
	}
	down := c.members(func(m *ringmodv1.MemberStatus) bool { return failing(m) > 0 })
	if len(down) == 0 {
		return nil
	}
	found := c.findingFor(down, placeholders{"age": textfmt.Duration(maxDuration(down, failing)), "error": down[0].GetReport().GetArchive().GetTrouble()})
	if maxDuration(down, failing) < archiveFailureGrace {
		found[0].verdict = ok
	}
	return found
}

func archiveLate(c *cluster) []finding {
	lag := func(m *ringmodv1.MemberStatus) time.Duration { return m.GetReport().GetArchive().GetLag().AsDuration() }
	late := c.members(func(m *ringmodv1.MemberStatus) bool { return lag(m) >= maxArchiveLag })
	size := uint64(0)
	for _, m := range late {
		size += m.GetReport().GetArchive().GetBytes()
	}
	return c.findingFor(late, placeholders{"age": textfmt.Duration(maxDuration(late, lag)), "size": textfmt.Size(size)})
}

const evictionReportPeriod = 24 * time.Hour

func archiveOf(m *ringmodv1.MemberStatus) *ringmodv1.ArchiveReport { return m.GetReport().GetArchive() }

// archiveDiffers finds the nodes that lack the archive that most nodes use, if any node has one. It
// compares archive IDs, not URLs, because the same archive may be mounted at different paths.
func archiveDiffers(c *cluster) []finding {
	archiving := c.members(isNode, func(m *ringmodv1.MemberStatus) bool { return archiveOf(m) != nil })
	ids := sliceutil.Map(archiving, func(m *ringmodv1.MemberStatus) string { return archiveOf(m).GetId() })
	if len(ids) == 0 {
		return nil
	}
	id := mostCommon(slices.DeleteFunc(ids, func(id string) bool { return id == "" }))
	return c.findingFor(c.members(isNode, func(m *ringmodv1.MemberStatus) bool {
		return m.GetReport() != nil && (archiveOf(m) == nil || archiveOf(m).GetId() != "" && archiveOf(m).GetId() != id)
	}), nil)
}

func archiveDamaged(c *cluster) []finding {
	return withExample(c, (*ringmodv1.ArchiveReport).GetBadFile)
}

func archiveForeign(c *cluster) []finding {
	return withExample(c, (*ringmodv1.ArchiveReport).GetForeignFile)
}

func withExample(c *cluster, example func(*ringmodv1.ArchiveReport) string) []finding {
	found := c.members(func(m *ringmodv1.MemberStatus) bool { return example(archiveOf(m)) != "" })
	if len(found) == 0 {
		return nil
	}
	return c.findingFor(found, placeholders{"example": example(archiveOf(found[0]))})
}

func archiveEvicted(c *cluster) []finding {
	count, latest := uint64(0), evictionReportPeriod
	found := c.members(func(m *ringmodv1.MemberStatus) bool {
		return archiveOf(m).GetEvictedObjects() > 0 && archiveOf(m).GetEvictedAge().AsDuration() < evictionReportPeriod
	})
	for _, m := range found {
		count, latest = count+archiveOf(m).GetEvictedObjects(), min(latest, archiveOf(m).GetEvictedAge().AsDuration())
	}
	return c.findingFor(found, placeholders{"count": strconv.FormatUint(count, 10), "age": textfmt.Duration(latest)})
}
