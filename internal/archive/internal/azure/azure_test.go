package azure

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/archive/internal/objects"
)

// handler is a transport that serves every request in the process, whatever its host.
type handler http.HandlerFunc

func (h handler) RoundTrip(req *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h(w, req)
	resp := w.Result()
	resp.Request = req
	return resp, nil
}

// setEnv replaces all Azure variables. Each entry omits the prefix AZURE_.
func setEnv(t *testing.T, env ...string) {
	t.Helper()
	for _, kv := range os.Environ() {
		if name, _, _ := strings.Cut(kv, "="); strings.HasPrefix(name, "AZURE_") {
			t.Setenv(name, "")
		}
	}
	for _, kv := range env {
		name, value, _ := strings.Cut(kv, "=")
		t.Setenv("AZURE_"+name, value)
	}
}

func TestAccountComesFromTheEnvironment(t *testing.T) { //nolint:paralleltest // it sets the environment
	const secret = "c2VjcmV0"
	for _, row := range []struct {
		env      []string
		endpoint string // if empty, an error must name the variable in source
		source   string
	}{
		{[]string{"STORAGE_ACCOUNT=acme", "STORAGE_KEY=" + secret + "\n"}, "https://acme.blob.core.windows.net", "AZURE_STORAGE_KEY"},
		{[]string{"STORAGE_ACCOUNT=acme", "STORAGE_SAS_TOKEN=?sv=1&sig=" + secret}, "https://acme.blob.core.windows.net", "AZURE_STORAGE_SAS_TOKEN"},
		{[]string{"STORAGE_SERVICE_ENDPOINT=https://blob.example.com/"}, "https://blob.example.com", "Entra"},
		{
			[]string{"STORAGE_ACCOUNT=other", "STORAGE_CONNECTION_STRING=DefaultEndpointsProtocol=https;AccountName=acme;AccountKey=YQ==;EndpointSuffix=core.chinacloudapi.cn"},
			"https://acme.blob.core.chinacloudapi.cn", "AccountKey",
		},
		{nil, "", "AZURE_STORAGE_ACCOUNT"},
		{[]string{"STORAGE_ACCOUNT=https://acme.blob.core.windows.net"}, "", "AZURE_STORAGE_ACCOUNT"},
		{[]string{"STORAGE_ACCOUNT=acme", "STORAGE_KEY=" + secret + "!"}, "", "AZURE_STORAGE_KEY"},
		{[]string{"STORAGE_ACCOUNT=acme", "STORAGE_SAS_TOKEN=https://acme.example.com/?sv=1&sig=" + secret}, "", "AZURE_STORAGE_SAS_TOKEN"},
		{[]string{"STORAGE_SERVICE_ENDPOINT=https://blob.example.com/?sig=" + secret}, "", "AZURE_STORAGE_SERVICE_ENDPOINT"},
		{[]string{"STORAGE_SERVICE_ENDPOINT=http://blob.example.com"}, "", "https"},
		{[]string{"STORAGE_CONNECTION_STRING=BlobEndpoint=https://blob.example.com/a,AccountKey=" + secret}, "", "BlobEndpoint"},
		{[]string{"STORAGE_CONNECTION_STRING=" + secret}, "", "AZURE_STORAGE_CONNECTION_STRING"},
	} {
		setEnv(t, row.env...)
		a, err := readAccount("modules", nil)
		switch {
		case row.endpoint == "" && (err == nil || !strings.Contains(err.Error(), row.source) || strings.Contains(err.Error(), secret)):
			t.Errorf("%q: got %v, want an error about %s without the secret", row.env, err, row.source)
		case row.endpoint != "" && (err != nil || a.endpoint.String() != row.endpoint || !strings.Contains(a.source, row.source)):
			t.Errorf("%q: got %+v, %v", row.env, a, err)
		}
	}
}

func FuzzConnectionField(f *testing.F) {
	f.Add("AccountName=acme; accountkey=YQ==;")
	f.Fuzz(func(t *testing.T, connection string) {
		if got := connectionField(connection, "AccountKey"); !strings.Contains(connection, got) || strings.Contains(got, ";") {
			t.Errorf("got %q", got)
		}
	})
}

func open(t *testing.T, h handler) *Container {
	t.Helper()
	c, err := Open("modules", h)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestErrorsAreClassifiedByTheirCode(t *testing.T) { //nolint:paralleltest // it sets the environment
	setEnv(t, "STORAGE_ACCOUNT=acme", "STORAGE_SAS_TOKEN=sv=1&sig=secret")
	for _, row := range []struct {
		status int
		code   string
		want   objects.Kind
	}{
		{404, "BlobNotFound", objects.Absent},
		{404, "ContainerNotFound", objects.Other},
		{404, "ResourceNotFound", objects.Other},
		{404, "", objects.Other},
		{409, "BlobAlreadyExists", objects.Mismatch},
		{409, "BlobImmutableDueToPolicy", objects.Immutable},
		{412, "ConditionNotMet", objects.Mismatch},
		{412, "LeaseIdMissing", objects.Other},
		{503, "ServerBusy", objects.Throttled},
		{500, "OperationTimedOut", objects.Transient},
		{302, "", objects.Other},
		{200, "", objects.Other},
	} {
		c := open(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("X-Ms-Error-Code", row.code)
			w.WriteHeader(row.status)
		})
		_, statErr := c.Stat(t.Context(), "a")
		putErr := c.Put(t.Context(), "a", io.NewSectionReader(strings.NewReader(""), 0, 0), objects.PutOptions{})
		for _, err := range []error{statErr, putErr, c.Delete(t.Context(), "a")} {
			if err == nil || objects.KindOf(err) != row.want || strings.Contains(err.Error(), "secret") {
				t.Errorf("%d %s: got %v of kind %d, want kind %d", row.status, row.code, err, objects.KindOf(err), row.want)
			}
		}
	}
}

func TestListOmitsTheDirectoriesOfAHierarchicalNamespace(t *testing.T) { //nolint:paralleltest // it sets the environment
	setEnv(t, "STORAGE_ACCOUNT=acme", "STORAGE_KEY=YQ==")
	c := open(t, func(w http.ResponseWriter, _ *http.Request) {
		const blob = "<Blob><Name>%s</Name><Properties><ResourceType>%s</ResourceType></Properties></Blob>"
		fmt.Fprintf(w, "\ufeff<EnumerationResults><Blobs>"+blob+blob+"</Blobs><NextMarker/></EnumerationResults>", "a", "directory", "a/b", "file")
	})
	var got []string
	for attrs, err := range c.List(t.Context(), "") {
		got = append(got, fmt.Sprint(attrs.Key, " ", err))
	}
	if len(got) != 1 || got[0] != "a/b <nil>" {
		t.Errorf("got %q", got)
	}
}

func TestWorkloadIdentityIsExchangedForAnAccessToken(t *testing.T) { //nolint:paralleltest // it sets the environment
	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte("federated"), 0o600); err != nil {
		t.Fatal(err)
	}
	setEnv(t, "STORAGE_ACCOUNT=acme", "TOKEN_CREDENTIALS=WorkloadIdentityCredential", "CLIENT_ID=client", "TENANT_ID=tenant", "FEDERATED_TOKEN_FILE="+file)
	const authority = "https://login.microsoftonline.com/tenant"
	c := open(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch {
		case r.URL.Host == "acme.blob.core.windows.net" && r.Header.Get("Authorization") == "Bearer access":
			w.WriteHeader(http.StatusAccepted)
		case r.Method == http.MethodGet:
			fmt.Fprintf(w, `{"tenant_discovery_endpoint":"%s/v2.0/.well-known/openid-configuration","issuer":"%[1]s/v2.0",`+
				`"authorization_endpoint":"%[1]s/authorize","token_endpoint":"%[1]s/token"}`, authority)
		case r.FormValue("client_assertion") == "federated" && strings.Contains(r.FormValue("scope"), "https://storage.azure.com/.default"):
			fmt.Fprint(w, `{"access_token":"access","expires_in":3600}`)
		default:
			w.WriteHeader(http.StatusUnauthorized)
		}
	})
	if err := c.Delete(t.Context(), "a"); err != nil {
		t.Error(err)
	}
}

func TestSASURLNamesTheEndpointOfItsOwnContainer(t *testing.T) {
	t.Setenv("AZURE_STORAGE_CONNECTION_STRING", "")
	t.Setenv("AZURE_STORAGE_KEY", "")
	t.Setenv("AZURE_STORAGE_SAS_TOKEN", "https://acme.blob.test/modules?sig=secret&sv=1")
	if c, err := Open("modules", nil); err != nil || c.url != "https://acme.blob.test/modules" || c.account.sas != "sig=secret&sv=1" {
		t.Errorf("got %+v, %v", c, err)
	}
	if _, err := Open("other", nil); err == nil || strings.Contains(err.Error(), "secret") {
		t.Errorf("another container: %v", err)
	}
}
