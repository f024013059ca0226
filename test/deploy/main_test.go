// Package deploy runs the commands in the manual and the files in deploy/ against real processes: systemd
// units, Compose, Kubernetes manifests, reverse proxies, Prometheus alerts and the dashboard.
package deploy

import (
	"testing"

	"github.com/ringmod/ringmod/test/internal/systest"
)

func TestMain(m *testing.M) { systest.Main(m) }
