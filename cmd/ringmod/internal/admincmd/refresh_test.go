package admincmd

import (
	"context"
	"errors"
	"testing"

	"github.com/ringmod/ringmod/internal/modules/modname"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// missedRefresh is a fake admin service. For a refresh of example.com/missed, it reports that n2
// was not notified.
type missedRefresh struct {
	ringmodv1.UnimplementedAdminServiceServer
}

func (missedRefresh) Refresh(_ context.Context, req *ringmodv1.RefreshRequest) (*ringmodv1.RefreshResponse, error) {
	if req.GetModule().GetPath() == "example.com/missed" {
		return &ringmodv1.RefreshResponse{Confirmed: []string{"n1"}, Unconfirmed: []string{"n2"}}, nil
	}
	return &ringmodv1.RefreshResponse{Confirmed: []string{"n1", "n2"}}, nil
}

func TestRefreshOfSeveralModulesFailsIfAMemberMissesOneOrder(t *testing.T) {
	t.Parallel()
	err := clientOf(t, missedRefresh{}).Refresh(t.Context(), []modname.Name{{Path: "example.com/missed"}, {Path: "example.com/m"}})
	if !errors.Is(err, errNotNotified) {
		t.Errorf("got %v, want %v", err, errNotNotified)
	}
}
