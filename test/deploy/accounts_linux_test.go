package deploy

import (
	"fmt"
	"strings"
	"testing"
)

func TestServiceWithoutKeysObeysOnlyRootAndItsOwnAccount(t *testing.T) {
	t.Parallel()
	for name, home := range map[string]string{"package": "/var/lib/ringmod", "image": "/nonexistent"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g := newGuide(t, "deploy/certificates.md", []member{{"serve", "cache", "", "192.0.2.1"}})
			g.runOn("cache serve", "install \"$PROGRAM\" /usr/local/bin/ringmod\ninstall -d -o 65534 /var/lib/ringmod")
			g.machines["cache serve"].StartContainer([]string{"HOME=" + home}, "serve", "--offline", "--data-dir", "/var/lib/ringmod")
			for uid, want := range map[int]int{0: 0, 65534: 0, 65533: 1} {
				command := fmt.Sprintf("setpriv --reuid %d --regid 65534 --clear-groups ringmod changes --profile off && echo status 0 || echo status $?", uid)
				if out := g.runOn("cache serve", command); !strings.Contains(out, fmt.Sprint("status ", want)) {
					t.Errorf("user %d: want exit status %d:\n%s", uid, want, out)
				}
			}
		})
	}
}
