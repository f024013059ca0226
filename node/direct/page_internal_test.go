package direct

import (
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/source/redial"
	"github.com/ringmod/ringmod/internal/source/redial/redialtest"
)

func TestPageRequestSkipsTheOtherDeadConnections(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := redialtest.NewListener(redial.MinTimeout)
		server := &httptest.Server{Listener: l, Config: &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) { time.Sleep(time.Second) })}}
		server.StartTLS()
		defer server.Config.Close()
		d := &Direct{cfg: Config{Silence: DefaultSilence}}
		web := d.newTransport(true)
		web.DialContext = l.Dial
		r := &request{Direct: d, access: &access{}}
		get := func() {
			resp, err := r.get(t.Context(), web, "https://vanity.test/m?go-get=1", logins{})
			if err != nil {
				t.Error(err)
				return
			}
			_ = resp.Body.Close()
		}
		var first sync.WaitGroup
		for range 4 {
			first.Go(get)
		}
		first.Wait()
		synctest.Wait()

		l.Move()
		start := time.Now()
		get()
		if got, want := time.Since(start), redial.MinTimeout+time.Second; got != want {
			t.Errorf("the request took %v, want %v", got, want)
		}
	})
}
