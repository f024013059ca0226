package health

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/sliceutil"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	// The certificate thresholds leave time to issue a new certificate. Each is capped at a
	// fraction of the lifetime, because short-lived certificates are renewed automatically.
	expiryWarning  = 30 * 24 * time.Hour // "certificate-ending" starts this long before expiry, or a tenth of the lifetime if that is less
	expiryCritical = 3 * 24 * time.Hour  // "certificate-ended" starts this long before expiry, or a thirtieth of the lifetime if that is less
	maxClockSkew   = 30 * time.Second    // well above both the 2 s timeout of a status request and typical NTP inaccuracy

	minCacheSize     = 2 << 30 // in bytes; a smaller cache is of little use
	minRefetchedZips = 3       // per node and hour
)

func diskReadOnly(c *cluster) (found []finding) {
	var unexplained []*ringmodv1.MemberStatus
	for _, m := range c.members(isNode, isReadOnly) {
		problem, fix := m.GetReport().GetDiskProblem(), m.GetReport().GetDiskFix()
		if problem == "" {
			unexplained = append(unexplained, m)
			continue
		}
		found = append(found, finding{who: c.group(m.GetMember().GetId()), values: placeholders{"error": problem, "do": fix}, cure: "[{Do}.]"})
	}
	return append(found, c.findingFor(unexplained, placeholders{})...)
}

func isUnevictable(m *ringmodv1.MemberStatus) bool { return m.GetReport().GetDiskUnevictable() > 0 }

func diskUnevictable(c *cluster) (found []finding) {
	for _, m := range c.members(isUnevictable) {
		r := m.GetReport()
		usage := "they use " + textfmt.Size(r.GetDiskUnevictable()) + " of a limit of " + textfmt.Size(r.GetDiskLimit())
		if r.GetDiskLimit() < r.GetDiskConfigured()/10*9 {
			usage += ", which other files have reduced from " + textfmt.Size(r.GetDiskConfigured())
		}
		found = append(found, finding{who: c.group(m.GetMember().GetId()), values: placeholders{"usage": usage}})
	}
	return found
}

// isSqueezed reports whether m has a disk problem, or whether other files have shrunk its cache to
// under half the configured size and the cache is now very small or nearly full.
func isSqueezed(m *ringmodv1.MemberStatus) bool {
	r := m.GetReport()
	limit, configured := r.GetDiskLimit(), r.GetDiskConfigured()
	return r.GetDiskTrouble() != "" || limit < configured/2 && (limit < configured/10 || limit < minCacheSize || r.GetDiskUsed() > limit/4*3)
}

func cacheSqueezed(c *cluster) []finding {
	all := c.members(isSqueezed, not(isReadOnly), not(isUnevictable))
	if len(all) == 0 {
		return nil
	}
	worst := slices.MinFunc(all, func(a, b *ringmodv1.MemberStatus) int {
		return cmp.Compare(a.GetReport().GetDiskLimit(), b.GetReport().GetDiskLimit())
	})
	room := textfmt.Size(worst.GetReport().GetDiskLimit())
	if configured := worst.GetReport().GetDiskConfigured(); configured > 0 {
		room += " of the configured " + textfmt.Size(configured)
	}
	return c.findingFor(all, placeholders{"room": room})
}

func evictingEarly(c *cluster) []finding {
	all := c.members(not(isSqueezed), not(isReadOnly), not(isUnevictable), func(m *ringmodv1.MemberStatus) bool { return m.GetReport().GetRefetchedZips() >= minRefetchedZips })
	zips := 0
	for _, m := range all {
		zips += int(m.GetReport().GetRefetchedZips())
	}
	return c.findingFor(all, placeholders{"zips": textfmt.Number(zips, "zip", "zips"), "weights": c.weightAdvice(all)})
}

// ExpiresSoon reports whether a certificate has too little time left, so that the health names its member.
func ExpiresSoon(cert *ringmodv1.CertificateStatus, now time.Time) bool {
	h, left := memberCert{CertificateStatus: cert}, cert.GetNotAfter().AsTime().Sub(now)
	return h.isCritical(left) || h.expiresSoon(left)
}

func certificateExpired(c *cluster) []finding { return c.certificates(memberCert.isCritical) }

func certificateExpiring(c *cluster) []finding { return c.certificates(memberCert.expiresSoon) }

type memberCert struct {
	*ringmodv1.CertificateStatus

	id string
}

// lifetime returns the length of the validity period, or math.MaxInt64 if its start is unknown.
func (h memberCert) lifetime() time.Duration {
	if h.GetNotBefore() == nil {
		return math.MaxInt64
	}
	return h.GetNotAfter().AsTime().Sub(h.GetNotBefore().AsTime())
}

func (h memberCert) isCritical(left time.Duration) bool {
	return left <= min(expiryCritical, h.lifetime()/30)
}

func (h memberCert) expiresSoon(left time.Duration) bool {
	return !h.isCritical(left) && left <= min(expiryWarning, h.lifetime()/10)
}

func (c *cluster) certificates(match func(h memberCert, left time.Duration) bool) []finding {
	expiring := sliceutil.Filter(c.allCerts(), func(h memberCert) bool {
		return !isClusterKey(h.CertificateStatus) && match(h, h.GetNotAfter().AsTime().Sub(c.now))
	})
	if len(expiring) == 0 {
		return nil
	}
	slices.SortStableFunc(expiring, func(a, b memberCert) int { return a.GetNotAfter().AsTime().Compare(b.GetNotAfter().AsTime()) })
	var who, files, issuers, refused []string
	for _, h := range expiring {
		issuer, effect := "`ringmod certs --renew`", "members reject each other's connections"
		if h.GetUse() == "https" {
			issuer, effect = "your CA", "the go command rejects the gateway"
		}
		who, files, issuers, refused = append(who, h.id), append(files, h.GetFile()), append(issuers, issuer), append(refused, effect)
	}
	for i := range files {
		if len(unique(who)) > 1 {
			files[i] += " of " + who[i]
		}
	}
	files = sliceutil.Unique(files) // a node and a gateway in one process report the same file
	first := expiring[0].GetNotAfter().AsTime()
	w := placeholders{"s": "", "files": textfmt.List(files), "issuer": textfmt.List(unique(issuers)), "refused": textfmt.List(unique(refused))}
	return []finding{{who: c.group(unique(who)...), values: withExpiry(w, len(files), first.Before(c.now), textfmt.Duration(first.Sub(c.now).Abs()))}}
}

// withExpiry sets the placeholders {end} and {s} for n certificates. The argument when is the time
// until or since the first expiry.
func withExpiry(w placeholders, n int, expired bool, when string) placeholders {
	switch {
	case expired && n == 1:
		w["end"] = "expired " + when + " ago"
	case expired:
		w["s"], w["end"] = "s", "expire or have expired, the first "+when+" ago"
	case n == 1:
		w["end"] = "expires in " + when
	default:
		w["s"], w["end"] = "s", "expire, the first in "+when
	}
	return w
}

// allCerts returns the monitored certificates of all members and gateways. Of the CAs in use in one file, it
// returns the last to expire.
func (c *cluster) allCerts() []memberCert {
	var all []memberCert
	add := func(id string, certs []*ringmodv1.CertificateStatus) {
		for _, t := range MonitoredCertificates(certs) {
			i := slices.IndexFunc(all, func(h memberCert) bool {
				return t.GetUse() == "authority" && h.id == id && h.GetUse() == t.GetUse() && h.GetFile() == t.GetFile()
			})
			switch {
			case i < 0:
				all = append(all, memberCert{t, id})
			case t.GetNotAfter().AsTime().After(all[i].GetNotAfter().AsTime()):
				all[i].CertificateStatus = t
			}
		}
	}
	for _, m := range c.current {
		add(m.GetMember().GetId(), m.GetReport().GetCertificates())
	}
	for _, g := range c.reports {
		add(g.GetId(), g.GetCertificates())
	}
	return all
}

func unique(texts []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(texts)))
}

type clock struct {
	id          string
	offset, rtt time.Duration // offset is relative to cluster.now; rtt is that of the status request
}

func (c *cluster) clocks() (all []clock) {
	for _, m := range c.current {
		if reported := m.GetReport().GetClock(); reported != nil {
			all = append(all, clock{m.GetMember().GetId(), reported.AsTime().Sub(c.now), m.GetRtt().AsDuration()})
		}
	}
	for _, g := range c.reports {
		if reported := g.GetClock(); reported != nil && !slices.ContainsFunc(all, func(k clock) bool { return k.id == g.GetId() }) {
			all = append(all, clock{id: g.GetId(), offset: reported.AsTime().Add(g.GetAge().AsDuration()).Sub(c.now)})
		}
	}
	return all
}

// clockDiffers finds members whose clock is too far from the median.
func clockDiffers(c *cluster) (found []finding) {
	all, found := c.clocks(), lockedOut(c, true)
	if len(all) < 2 {
		return found
	}
	byTime := slices.SortedFunc(slices.Values(all), func(a, b clock) int { return cmp.Compare(a.offset, b.offset) })
	median := byTime[(len(all)-1)/2]
	for _, k := range all {
		if skew := k.offset - median.offset; skew.Abs() > maxClockSkew+k.rtt && !c.isRejected(k.id) {
			w := placeholders{"difference": formatSkew(skew), "others": "the others"}
			if len(all) == 2 {
				w["others"] = c.group(median.id)
			}
			found = append(found, finding{who: c.group(k.id), values: w})
		}
	}
	return found
}
