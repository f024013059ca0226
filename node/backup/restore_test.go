package backup

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestExpiredPurgeIsRestoredAsALiftWithItsEpoch(t *testing.T) {
	t.Parallel()
	for days, lifted := range map[int]bool{1: false, 31: true} {
		got := tombstonesOf(&ringmodv1.BackupResponse{
			Time:       timestamppb.New(time.Now().AddDate(0, 0, -days)),
			Tombstones: []*ringmodv1.Tombstone{{Name: "example.com/m/@v/v1.0.0.zip", Epoch: 7}},
		})
		if len(got) != 1 || got[0].GetEpoch() != 7 || got[0].GetLifted() != lifted {
			t.Errorf("after %d days: got %v", days, got)
		}
	}
}
