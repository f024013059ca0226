package azure

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"

	"github.com/ringmod/ringmod/internal/archive/internal/objects"
)

// account is a storage account. Exactly one of key, sas and bearer is set.
type account struct {
	name     string
	endpoint *url.URL

	key    []byte
	sas    string
	bearer *objects.Bearer
	source string // where the credentials come from, for error messages
}

// setting is a value and the name of the variable that it came from.
type setting struct{ value, source string }

func env(name string) setting { return setting{strings.TrimSpace(os.Getenv(name)), name} }

var accountName = regexp.MustCompile(`^[a-z0-9]{3,24}$`)

// readAccount reads the same environment variables as the az command.
func readAccount(container string, transport http.RoundTripper) (*account, error) {
	name, endpoint := env("AZURE_STORAGE_ACCOUNT"), env("AZURE_STORAGE_SERVICE_ENDPOINT")
	key, sas := env("AZURE_STORAGE_KEY"), env("AZURE_STORAGE_SAS_TOKEN")
	scheme, suffix := "https", "core.windows.net"
	if connection := env("AZURE_STORAGE_CONNECTION_STRING"); connection.value != "" {
		field := func(name string) setting {
			return setting{connectionField(connection.value, name), name + " in " + connection.source}
		}
		name, endpoint, key, sas = field("AccountName"), field("BlobEndpoint"), field("AccountKey"), field("SharedAccessSignature")
		scheme, suffix = cmp.Or(field("DefaultEndpointsProtocol").value, scheme), cmp.Or(field("EndpointSuffix").value, suffix)
	}
	if u, err := url.Parse(sas.value); err == nil && u.Host != "" { // the portal's "Blob SAS URL"
		base, ok := strings.CutSuffix(strings.TrimSuffix(u.Path, "/"), "/"+container)
		if !ok {
			return nil, fmt.Errorf("%s is not a URL of the container %s: use its own SAS URL, or only the token", sas.source, container)
		}
		endpoint, sas.value = setting{u.Scheme + "://" + u.Host + base, sas.source}, u.RawQuery
	}
	switch {
	case name.value == "" && (endpoint.value == "" || key.value != ""):
		return nil, fmt.Errorf("set %s to the name of the storage account", name.source)
	case name.value != "" && !accountName.MatchString(name.value):
		return nil, fmt.Errorf("%s must be an account name: 3 to 24 lowercase letters and digits", name.source)
	}
	a := &account{name: name.value}
	var err error
	if a.endpoint, err = objects.ParseEndpoint(endpoint.source, cmp.Or(endpoint.value, scheme+"://"+name.value+".blob."+suffix)); err != nil {
		return nil, err
	}
	switch {
	case key.value != "":
		a.source = key.source
		if a.key, err = base64.StdEncoding.DecodeString(key.value); err != nil {
			return nil, fmt.Errorf("%s is not base64: copy it from the account's access keys", key.source)
		}
	case sas.value != "":
		query, err := url.ParseQuery(strings.TrimPrefix(sas.value, "?"))
		if err != nil || !query.Has("sig") || !query.Has("sv") {
			return nil, fmt.Errorf("%s must be a SAS token such as sv=…&sig=…, or a container's SAS URL", sas.source)
		}
		a.source, a.sas = sas.source, query.Encode()
	default:
		a.source, a.bearer = "the Microsoft Entra identity", entraBearer(transport)
		err = objects.CheckBearerEndpoint(a.endpoint)
	}
	return a, err
}

// connectionField returns a field of a connection string, which has the form Name=value;Name=value.
func connectionField(connection, name string) string {
	for field := range strings.SplitSeq(connection, ";") {
		if key, value, _ := strings.Cut(field, "="); strings.EqualFold(strings.TrimSpace(key), name) {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// entraBearer obtains tokens from a service principal, workload identity, managed identity or the az command.
func entraBearer(transport http.RoundTripper) *objects.Bearer {
	return &objects.Bearer{Fetch: func(ctx context.Context) (string, time.Time, error) {
		// A new credential each time reads rotated files and drops cached tokens, except those of a managed identity, which MSAL keeps per process.
		credential, err := azidentity.NewDefaultAzureCredential(&azidentity.DefaultAzureCredentialOptions{
			ClientOptions: policy.ClientOptions{Transport: &http.Client{Transport: transport}},
		})
		if err != nil {
			return "", time.Time{}, err
		}
		token, err := credential.GetToken(ctx, policy.TokenRequestOptions{Scopes: []string{"https://storage.azure.com/.default"}})
		if err != nil {
			err = errors.New(strings.Join(strings.Fields(err.Error()), " ") + ": configure or renew a Microsoft Entra identity, or set AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN")
		}
		return token.Token, token.ExpiresOn, err
	}}
}

func (a *account) authorize(req *http.Request) error {
	switch {
	case a.bearer != nil:
		return a.bearer.Authorize(req)
	case a.sas != "":
		req.URL.RawQuery = strings.TrimPrefix(req.URL.RawQuery+"&"+a.sas, "&")
	default:
		mac := hmac.New(sha256.New, a.key)
		mac.Write([]byte(a.stringToSign(req)))
		req.Header.Set("Authorization", "SharedKey "+a.name+":"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))
	}
	return nil
}

// stringToSign returns the input of a Shared Key signature, for the headers that this package sends.
// See https://learn.microsoft.com/rest/api/storageservices/authorize-with-shared-key.
func (a *account) stringToSign(req *http.Request) string {
	length := ""
	if req.ContentLength > 0 {
		length = strconv.FormatInt(req.ContentLength, 10)
	}
	h := req.Header.Get
	lines := []string{
		req.Method, h("Content-Encoding"), h("Content-Language"), length, h("Content-Md5"), h("Content-Type"), h("Date"),
		h("If-Modified-Since"), h("If-Match"), h("If-None-Match"), h("If-Unmodified-Since"), h("Range"),
	}
	for _, name := range slices.Sorted(maps.Keys(req.Header)) {
		if strings.HasPrefix(name, "X-Ms-") {
			lines = append(lines, strings.ToLower(name)+":"+h(name))
		}
	}
	lines = append(lines, "/"+a.name+req.URL.EscapedPath())
	query := req.URL.Query()
	for _, name := range slices.Sorted(maps.Keys(query)) {
		lines = append(lines, name+":"+query.Get(name))
	}
	return strings.Join(lines, "\n")
}
