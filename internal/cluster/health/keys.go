package health

import (
	"slices"
	"time"

	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// keyExpiryWarning is how long before its expiry a cluster key is reported. A rotation takes three
// rollouts, and after ten years nobody may remember the procedure.
const keyExpiryWarning = 365 * 24 * time.Hour

// clusterKeyExpiring finds the members that use a generation of the cluster key that expires soon.
// The thresholds are capped as for certificates, because generation 1 may be a short-lived CA.
func clusterKeyExpiring(c *cluster) []finding {
	var (
		who      []string
		verdict  ringmodv1.HealthVerdict
		shortest = keyExpiryWarning
	)
	for _, h := range c.allCerts() {
		left := h.GetNotAfter().AsTime().Sub(c.now)
		if !isClusterKey(h.CertificateStatus) || left > min(keyExpiryWarning, h.lifetime()/10) {
			continue
		}
		who, shortest = append(who, h.id), min(shortest, left)
		if h.isCritical(left) {
			verdict = failing
		}
	}
	if len(who) == 0 {
		return nil
	}
	return []finding{{who: c.group(unique(who)...), verdict: verdict, values: withExpiry(placeholders{}, 1, shortest < 0, textfmt.Duration(shortest.Abs()))}}
}

func isClusterKey(cert *ringmodv1.CertificateStatus) bool {
	return cert.GetUse() == "authority" && cert.GetGeneration() > 0
}

// MonitoredCertificates returns those of a process's certificates whose expiry needs an operator's
// attention. It omits a self-issued certificate, and authorities that are known not to be in use.
func MonitoredCertificates(certs []*ringmodv1.CertificateStatus) []*ringmodv1.CertificateStatus {
	return slices.DeleteFunc(slices.Clone(certs), func(cert *ringmodv1.CertificateStatus) bool {
		return cert.GetUse() == "authority" && cert.GetId() != "" && !cert.GetInUse() || isSelfIssued(cert, certs)
	})
}

// isSelfIssued reports whether a process issued cert, one of its certs, from its cluster key.
func isSelfIssued(cert *ringmodv1.CertificateStatus, certs []*ringmodv1.CertificateStatus) bool {
	return cert.GetUse() == "member" && slices.ContainsFunc(certs, func(key *ringmodv1.CertificateStatus) bool {
		return isClusterKey(key) && key.GetInUse() && key.GetFile() == cert.GetFile()
	})
}

func keyFileInvalid(c *cluster) []finding {
	all := failures{}
	for _, h := range c.keyHolders() {
		all.add(h.id, "", h.keys.GetReloadError())
	}
	return all.findings(c.group)
}
