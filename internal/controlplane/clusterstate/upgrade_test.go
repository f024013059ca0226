package clusterstate

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
)

func TestGatewayWithoutContactSavesThatAnOlderReleasesPurgeIsPermanent(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	for age, want := range map[time.Duration]bool{29 * day: true, 31 * day: false} {
		synctest.Test(t, func(t *testing.T) {
			cfg, msg := newConfig(t), &message{Tombstones: purgeOf(leaked)}
			msg.Tombstones[0].Age = durationpb.New(age)
			if err := findFile(cfg).write(&record{Written: time.Now(), Contact: time.Now(), message: msg}); err != nil {
				t.Fatal(err)
			}
			start(t, cfg).stop()
			time.Sleep(2 * day)
			if got := start(t, cfg).Purged(leaked); got != want {
				t.Errorf("upgraded after %v: purged = %t, want %t", age, got, want)
			}
		})
	}
}
