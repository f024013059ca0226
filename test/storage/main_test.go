// Package storage tests that stored modules survive crashes, corruption and full or failing disks. It also
// covers scrub, audit, the archive, export and import.
package storage

import (
	"testing"

	"github.com/ringmod/ringmod/test/internal/systest"
)

func TestMain(m *testing.M) { systest.Main(m) }
