package home

import (
	"cmp"
	"context"

	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/gateway/webui/refusal"
	"github.com/ringmod/ringmod/internal/sliceutil"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

// moduleList is the input of modules.html.
type moduleList struct {
	Result      *ringmodv1.ListModulesResponse
	OnlyPrivate bool
	refused     map[module.Version]*refusal.Refusal
}

func newModuleList(ctx context.Context, refusals refusal.Checker, result *ringmodv1.ListModulesResponse, onlyPrivate bool) moduleList {
	return moduleList{result, onlyPrivate, refusals.CheckAll(ctx, sliceutil.Map(result.GetModules(), newest))}
}

// newest returns the version that a row names: one that can be read, if there is any.
func newest(m *ringmodv1.InventoryModule) module.Version {
	return module.Version{Path: m.GetModule(), Version: cmp.Or(m.GetLatestZip(), m.GetLatest())}
}

type row struct {
	*ringmodv1.InventoryModule
	Version string
	Refusal *refusal.Refusal // of Version
}

// Rows returns the rows of the table.
func (l moduleList) Rows() []row {
	return sliceutil.Map(l.Result.GetModules(), func(m *ringmodv1.InventoryModule) row { return row{m, newest(m).Version, l.refused[newest(m)]} })
}
