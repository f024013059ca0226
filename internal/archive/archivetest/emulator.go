package archivetest

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/ringmod/ringmod/internal/testing/ports"
)

// Emulator is an emulator of a cloud's storage service on loopback. It keeps objects in memory and
// has the empty buckets "modules" and "public".
type Emulator struct {
	Scheme string // of archive URLs
	URL    string
	Public string // URL at which anyone can read the bucket "public"

	// Environ returns the environment variables that point package archive at url, which is URL or
	// the URL of a proxy from NewFront. A proxy may change the query of a request.
	Environ func(url string) []string
}

// Emulators returns the functions that start each emulator, by name.
func Emulators() map[string]func(testing.TB) *Emulator {
	return map[string]func(testing.TB) *Emulator{"azurite": NewAzurite, "fake-gcs-server": NewFakeGCS}
}

// startTool starts a server that 'make tools' installs, and returns its address. If the server is
// missing, the test is skipped, except in CI.
func startTool(tb testing.TB, name string, env []string, args func(host, port string) []string) string {
	binary, err := findTool(name)
	if err != nil && os.Getenv("CI") == "true" {
		tb.Fatal(err)
	} else if err != nil {
		tb.Skip(name + " is missing: make tools")
	}
	address := ports.Reserve(tb)
	host, port, _ := net.SplitHostPort(address)
	cmd := exec.Command(binary, args(host, port)...)
	cmd.Dir, cmd.Env, cmd.Stderr = tb.TempDir(), append(os.Environ(), env...), os.Stderr
	if err := cmd.Start(); err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	waitListening(tb, address)
	return address
}

func createBucket(tb testing.TB, method, url, body string, header http.Header) {
	req, err := http.NewRequest(method, url, strings.NewReader(body))
	if err != nil {
		tb.Fatal(err)
	}
	req.Header = header
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		tb.Fatal(err)
	}
	resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		tb.Fatalf("creating a bucket: %s", resp.Status)
	}
}

// NewFakeGCS starts fake-gcs-server, an emulator of Google Cloud Storage.
func NewFakeGCS(tb testing.TB) *Emulator {
	tb.Helper()
	base := "http://" + startTool(tb, "fake-gcs-server", nil, func(host, port string) []string {
		return []string{"-scheme", "http", "-host", host, "-port", port, "-public-host", host + ":" + port, "-backend", "memory", "-log-level", "error"}
	})
	for _, name := range []string{"modules", "public"} {
		createBucket(tb, http.MethodPost, base+"/storage/v1/b", `{"name":"`+name+`"}`, http.Header{"Content-Type": {"application/json"}})
	}
	return &Emulator{Scheme: "gs", URL: base, Public: base + "/public", Environ: func(url string) []string {
		return []string{"STORAGE_EMULATOR_HOST=" + url}
	}}
}

// NewAzurite starts Azurite, an emulator of Azure Blob Storage. Clients use the account key, or a
// SAS token if they connect through a proxy.
func NewAzurite(tb testing.TB) *Emulator {
	tb.Helper()
	const account, key, version = "ringmod", "test key", "2019-12-12"
	encodedKey := base64.StdEncoding.EncodeToString([]byte(key))
	base := "http://" + startTool(tb, "azurite-blob", []string{"AZURITE_ACCOUNTS=" + account + ":" + encodedKey}, func(host, port string) []string {
		return []string{"--blobHost", host, "--blobPort", port, "--inMemoryPersistence", "--disableTelemetry", "--silent", "--blobKeepAliveTimeout", "600"}
	})
	expiry := time.Now().Add(24 * time.Hour).UTC().Format(time.RFC3339)
	mac := hmac.New(sha256.New, []byte(key))
	mac.Write([]byte(strings.Join([]string{account, "rwdlc", "b", "co", "", expiry, "", "", version, ""}, "\n")))
	sas := url.Values{
		"sv": {version}, "sp": {"rwdlc"}, "ss": {"b"}, "srt": {"co"}, "se": {expiry}, "sig": {base64.StdEncoding.EncodeToString(mac.Sum(nil))},
	}.Encode()
	createBucket(tb, http.MethodPut, base+"/"+account+"/modules?restype=container&"+sas, "", http.Header{})
	createBucket(tb, http.MethodPut, base+"/"+account+"/public?restype=container&"+sas, "", http.Header{"X-Ms-Blob-Public-Access": {"blob"}})
	return &Emulator{Scheme: "azblob", URL: base, Public: base + "/" + account + "/public", Environ: func(url string) []string {
		credentials := "AccountName=" + account + ";AccountKey=" + encodedKey
		if url != base {
			credentials = "SharedAccessSignature=" + sas
		}
		return []string{"AZURE_STORAGE_CONNECTION_STRING=BlobEndpoint=" + url + "/" + account + ";" + credentials}
	}}
}
