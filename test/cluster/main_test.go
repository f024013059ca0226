// Package cluster tests clusters of real processes: membership, replication, anti-entropy, scaling, rolling
// upgrades, purges, mTLS, network partitions and multiple regions.
package cluster

import (
	"testing"

	"github.com/ringmod/ringmod/test/internal/systest"
)

func TestMain(m *testing.M) { systest.Main(m) }
