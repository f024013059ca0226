package copies

import "github.com/ringmod/ringmod/internal/store"

// Store returns a wrapper of Config.Store that announces committed objects, except pulled ones.
func (k *Keeper) Store() store.Store {
	return store.Watch(k.cfg.Store, func(e store.Entry) { k.onStored(e.Name) })
}

// Documents wraps Config.Documents to announce stored module documents, except pulled ones.
func (k *Keeper) Documents() store.Documents { return watchedDocuments{k.cfg.Documents, k} }

type watchedDocuments struct {
	store.Documents

	keeper *Keeper
}

// PutDocument implements store.Documents.
func (d watchedDocuments) PutDocument(name string, doc store.Document) error {
	err := d.Documents.PutDocument(name, doc)
	if err == nil {
		d.keeper.onStored(name)
	}
	return err
}
