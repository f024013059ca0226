package indexorder

import (
	"strings"

	"github.com/ringmod/ringmod/internal/table"
)

// versionsPage is the number of rows that Versions reads per scan, enough for most modules.
const versionsPage = 32

// Versions returns the indexed versions of the module path, without the "path@" prefix.
func Versions(db table.DB, path string) (versions []string, err error) {
	prefix := path + "@"
	for from := prefix; strings.HasPrefix(from, prefix); {
		var rows []table.Row
		if rows, from, err = db.Scan(timesTable, from, versionsPage); err != nil {
			return nil, err
		}
		for _, row := range rows {
			if version, ok := strings.CutPrefix(row.Key, prefix); ok {
				versions = append(versions, version)
			}
		}
	}
	return versions, nil
}
