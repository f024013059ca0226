package policy

import (
	"time"

	"github.com/ringmod/ringmod/internal/vulndb"
)

// Except applies only the exceptions to a version that a record affects, whether or not a rule would
// deny the version. Of the result, only Denied, Exception and Expires are set.
func (m Module) Except(version string, record *vulndb.Record, now time.Time) Decision {
	e := m.evaluation(version, Facts{Now: now})
	return e.except(Decision{Denied: true}, record)
}
