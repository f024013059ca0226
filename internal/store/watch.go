package store

// Watch wraps s and runs the callback for each object that is committed through the wrapper.
func Watch(s Store, committed func(Entry)) Store { return &watched{s, committed} }

type watched struct {
	Store

	committed func(Entry)
}

// Create implements Store.
func (w *watched) Create(name string) (Pending, error) {
	p, err := w.Store.Create(name)
	if err != nil {
		return nil, err
	}
	return &watchedPending{p, w.committed}, nil
}

type watchedPending struct {
	Pending

	committed func(Entry)
}

// Unwrap returns the wrapped Pending, so that Survive can reach it.
func (p *watchedPending) Unwrap() Pending { return p.Pending }

// Commit implements Pending.
func (p *watchedPending) Commit(proof Proof) (Entry, error) {
	e, err := p.Pending.Commit(proof)
	if err == nil {
		p.committed(e)
	}
	return e, err
}
