package egress

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/store/table"
	"github.com/ringmod/ringmod/ring"
)

const (
	// formerHomesTable maps region names to expiry times in RFC 3339 format.
	formerHomesTable   = "former-homes"
	formerHomeLifetime = 30 * 24 * time.Hour
	maxFormerHomes     = 64
)

// formerHomes are the regions that had objects when this node's region was added. The new region
// became the home of some of those objects without having them.
//
// The nodes of an empty region decide when they first hear from each other region. Nodes that are
// added later adopt the result.
type formerHomes struct {
	until     map[string]time.Time
	decided   map[string]bool
	newRegion bool // this node started empty, and no node of its region is known to be older
	unsaved   []table.Change
}

// SearchesAllRegions reports whether a miss must look in every region before it goes upstream.
func (m *Monitor) SearchesAllRegions() bool { return m != nil && m.cfg.CopiesAll }

// IsFormerHome reports whether region may have fetched objects before this node's region existed.
func (m *Monitor) IsFormerHome(region string) bool {
	if m == nil {
		return false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	undecided := m.homes.newRegion && !m.homes.decided[region]
	return time.Now().Before(m.homes.until[region]) || undecided
}

func (m *Monitor) loadFormerHomes() {
	m.homes = formerHomes{until: map[string]time.Time{}, decided: map[string]bool{}, newRegion: !m.cfg.HasObjects()}
	rows, _, err := m.cfg.Tables.Scan(formerHomesTable, "", maxFormerHomes)
	if err != nil {
		m.cfg.Logger.Warn("failed to read the former home regions; cached files may be fetched again", "err", err)
	}
	for _, row := range rows {
		if until, err := time.Parse(time.RFC3339, string(row.Value)); err == nil && time.Now().Before(until) {
			m.homes.until[row.Key] = until
		} else {
			m.homes.unsaved = append(m.homes.unsaved, table.Delete(formerHomesTable, row.Key))
		}
	}
}

// updateFormerHomes decides on the regions that have reported, and saves the changes.
func (m *Monitor) updateFormerHomes(ctx context.Context, tasks *sync.WaitGroup) {
	if m.homes.newRegion {
		m.decideFormerHomes()
	}
	if changes := m.homes.unsaved; len(changes) > 0 {
		m.homes.unsaved = nil
		tasks.Go(func() {
			if err := m.cfg.Tables.Apply(changes...); err != nil && ctx.Err() == nil {
				m.cfg.Logger.WarnContext(ctx, "failed to save the former home regions", "err", err)
			}
		})
	}
}

func (m *Monitor) decideFormerHomes() {
	hadObjects, waiting := map[string]bool{}, map[string]bool{}
	for _, node := range m.cfg.Peers.Usable() {
		p := m.reportOf(node)
		hadObjects[node.Region] = hadObjects[node.Region] || p.hadObjectsFirst
		reportPending := p.version == 0
		waiting[node.Region] = waiting[node.Region] || reportPending
	}
	own := m.cfg.Self.Region
	if hadObjects[own] {
		m.homes.newRegion = false
	}
	if hadObjects[own] || waiting[own] {
		return
	}
	for region, had := range hadObjects {
		unknown := !had && waiting[region]
		if region == own || m.homes.decided[region] || unknown {
			continue
		}
		m.homes.decided[region] = true
		if had {
			m.addFormerHome(region, formerHomeLifetime)
		}
	}
}

func (m *Monitor) adoptFormerHomes(homes map[string]*durationpb.Duration) {
	for _, region := range slices.Sorted(maps.Keys(homes)) {
		m.addFormerHome(region, min(homes[region].AsDuration(), formerHomeLifetime))
	}
}

func (m *Monitor) addFormerHome(region string, lifetime time.Duration) {
	_, known := m.homes.until[region]
	if known || lifetime <= 0 || len(m.homes.until) >= maxFormerHomes || ring.CheckName("region", region, 1, ring.MaxRegionLen) != nil {
		return
	}
	until := time.Now().Add(lifetime)
	m.homes.until[region] = until
	m.homes.unsaved = append(m.homes.unsaved, table.Put(formerHomesTable, region, until.UTC().AppendFormat(nil, time.RFC3339)))
	m.publish()
}

func (m *Monitor) encodeFormerHomes() map[string]*durationpb.Duration {
	homes := map[string]*durationpb.Duration{}
	for region, until := range m.homes.until {
		if left := time.Until(until); left > 0 {
			homes[region] = durationpb.New(left)
		}
	}
	return homes
}
