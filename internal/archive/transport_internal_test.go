package archive

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
)

func TestStoresUseANewConnectionAfterARequestGetsNoResponse(t *testing.T) {
	const connections = 4
	type generation struct{}
	for _, scheme := range []string{"s3", "azblob", "gs"} {
		t.Run(scheme, func(t *testing.T) {
			var moves, deadRequests atomic.Int32
			var giveUp atomic.Pointer[context.CancelFunc]
			var arrived sync.WaitGroup
			arrived.Add(connections)
			server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				switch {
				case moves.Load() == 0:
					arrived.Done()
					arrived.Wait()
				case r.Context().Value(generation{}) != moves.Load():
					deadRequests.Add(1)
					(*giveUp.Load())()
					<-r.Context().Done()
				}
				w.WriteHeader(http.StatusForbidden)
			}))
			server.Config.ConnContext = func(ctx context.Context, _ net.Conn) context.Context {
				return context.WithValue(ctx, generation{}, moves.Load())
			}
			server.Start()
			defer server.Close()
			for name, value := range map[string]string{
				"AWS_ENDPOINT_URL_S3": server.URL, "AWS_REGION": "test", "AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "key", "AWS_PROFILE": "",
				"AZURE_STORAGE_CONNECTION_STRING": "AccountName=test;AccountKey=a2V5;BlobEndpoint=" + server.URL,
				"STORAGE_EMULATOR_HOST":           server.URL,
			} {
				t.Setenv(name, value)
			}
			store, err := Open(Config{URL: scheme + "://modules"})
			if err != nil {
				t.Fatal(err)
			}
			read := func() {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				giveUp.Store(&cancel)
				_, _ = store.Open(ctx, "file")
			}
			var reads sync.WaitGroup
			for range connections {
				reads.Go(read)
			}
			reads.Wait()
			moves.Add(1)
			for range connections {
				read()
			}
			if n := deadRequests.Load(); n != 1 {
				t.Errorf("%d requests used a dead connection, want 1", n)
			}
		})
	}
}
