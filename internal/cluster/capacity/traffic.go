package capacity

import (
	"fmt"
	"slices"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// TotalTraffic adds up the days. The result has no date.
func TotalTraffic(t *ringmodv1.Traffic) *ringmodv1.TrafficDay {
	sum := &ringmodv1.TrafficDay{}
	for _, d := range t.GetDays() {
		sum.ServedBytes += d.GetServedBytes()
		sum.CacheBytes += d.GetCacheBytes()
		sum.UpstreamBytes += d.GetUpstreamBytes()
		sum.OtherRegionBytes += d.GetOtherRegionBytes()
		sum.Missing = append(sum.Missing, d.GetMissing()...)
	}
	slices.Sort(sum.Missing)
	sum.Missing = slices.Compact(sum.Missing)
	return sum
}

// Saved returns the bytes served beyond those fetched, or 0 if prefetching has cost more.
func Saved(d *ringmodv1.TrafficDay) uint64 {
	return d.GetServedBytes() - min(d.GetServedBytes(), d.GetUpstreamBytes())
}

// CacheShare formats the share of the served bytes that came from the cache. It is empty if none were served.
func CacheShare(d *ringmodv1.TrafficDay) string {
	if d.GetServedBytes() == 0 {
		return ""
	}
	return fmt.Sprintf("%d%%", 100*min(d.GetCacheBytes(), d.GetServedBytes())/d.GetServedBytes())
}
