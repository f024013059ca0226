// Package azure is a client for a container in Azure Blob Storage.
//
// It calls the REST API directly, because the azblob module links Apache Arrow. Microsoft Entra
// credentials come from azidentity.
package azure

import (
	"context"
	"encoding/xml"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/archive/internal/objects"
)

const (
	apiVersion   = "2021-12-02"
	writerHeader = "X-Ms-Meta-Ringmodwriter" // metadata names cannot contain hyphens
)

// Container implements [objects.Service].
type Container struct {
	client  objects.Client
	account *account
	url     string
}

var containerName = regexp.MustCompile(`^([a-z0-9]+(-[a-z0-9]+)*|\$web)$`)

// Open returns the named container in the storage account that the environment specifies.
func Open(name string, transport http.RoundTripper) (*Container, error) {
	if !containerName.MatchString(name) {
		return nil, fmt.Errorf("%q is not a container name: use azblob://CONTAINER/PREFIX, and set AZURE_STORAGE_ACCOUNT to the account", name)
	}
	account, err := readAccount(name, transport)
	if err != nil {
		return nil, err
	}
	client := objects.Client{Location: fmt.Sprintf("container %s at %s", name, account.endpoint), Transport: transport}
	return &Container{client: client, account: account, url: account.endpoint.String() + "/" + name}, nil
}

func blobPath(key string) string { return "/" + strings.ReplaceAll(objects.Escape(key), "%2F", "/") }

// do sends a request, which prepare may modify first, and fails unless the response has the status want.
func (c *Container) do(ctx context.Context, method, path string, want int, prepare func(*http.Request)) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, c.url+path, nil)
	if err != nil {
		return nil, c.client.Wrap(err)
	}
	req.Header.Set("X-Ms-Version", apiVersion)
	req.Header.Set("X-Ms-Date", time.Now().UTC().Format(http.TimeFormat))
	if prepare != nil {
		prepare(req)
	}
	if err := c.account.authorize(req); err != nil {
		return nil, c.client.Wrap(err)
	}
	resp, err := c.client.Send(req)
	if err != nil || resp.StatusCode == want {
		return resp, err
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 == 2 {
		return nil, c.client.Unexpected(resp)
	}
	if resp.StatusCode == http.StatusUnauthorized && c.account.bearer != nil {
		c.account.bearer.Rejected(req)
	}
	return nil, c.client.Refused(c.refusal(resp))
}

// refusal classifies a response by its error code. The status is not enough: a missing container is
// also a 404, an immutable blob a 409, and a leased blob a 412.
func (c *Container) refusal(resp *http.Response) objects.Refusal {
	var body struct{ Message string }
	_ = xml.NewDecoder(io.LimitReader(resp.Body, objects.MaxErrorBody)).Decode(&body) // a response to HEAD has no body
	r := objects.Refusal{Status: resp.StatusCode, Code: resp.Header.Get("X-Ms-Error-Code"), Message: body.Message}
	switch r.Code {
	case "BlobNotFound":
		r.Kind = objects.Absent
	case "BlobAlreadyExists", "ConditionNotMet":
		r.Kind = objects.Mismatch
	case "BlobImmutableDueToPolicy", "BlobImmutableDueToLegalHold":
		r.Kind = objects.Immutable
	case "ServerBusy":
		r.Kind = objects.Throttled
	case "ContainerNotFound", "ContainerBeingDeleted":
		r.Fix = "create the container, or correct the URL"
	case "AuthenticationFailed", "InvalidAuthenticationInfo", "NoAuthenticationInformation":
		r.Fix = "check that " + c.account.source + " is correct and has not expired, and that this machine's clock is right"
	case "AuthorizationPermissionMismatch", "InsufficientAccountPermissions":
		r.Fix = "assign the role Storage Blob Data Contributor (Reader to import), or use a SAS token with the permissions rcwdl (rl to import)"
	case "AuthorizationFailure":
		r.Fix = "check the permissions and expiry of " + c.account.source + ", and that the account's firewall admits this machine"
	case "KeyBasedAuthenticationNotPermitted":
		r.Fix = "unset " + c.account.source + " to use a Microsoft Entra identity"
	case "BlobArchived":
		r.Fix = "rehydrate the blob, and exclude the prefix from lifecycle rules that use the archive tier"
	case "":
		r.Fix = "check the endpoint and any proxy in front of the store"
	}
	return r
}

func (c *Container) read(ctx context.Context, method, key string) (io.ReadCloser, objects.Attrs, error) {
	resp, err := c.do(ctx, method, blobPath(key), http.StatusOK, nil) //nolint:bodyclose // Client.Body returns or closes it
	if err != nil {
		return nil, objects.Attrs{}, err
	}
	body, err := c.client.Body(resp, key, "X-Ms-Blob-Type", "Content-Encoding")
	modified, _ := http.ParseTime(resp.Header.Get("Last-Modified"))
	return body, objects.Attrs{Key: key, Size: resp.ContentLength, Modified: modified, Version: resp.Header.Get("Etag"), Writer: resp.Header.Get(writerHeader)}, err
}

// Get implements [objects.Service].
func (c *Container) Get(ctx context.Context, key string) (io.ReadCloser, objects.Attrs, error) {
	return c.read(ctx, http.MethodGet, key)
}

// Stat implements [objects.Service].
func (c *Container) Stat(ctx context.Context, key string) (objects.Attrs, error) {
	body, attrs, err := c.read(ctx, http.MethodHead, key)
	if err == nil {
		_ = body.Close()
	}
	return attrs, err
}

// Put implements [objects.Service].
func (c *Container) Put(ctx context.Context, key string, content *io.SectionReader, opts objects.PutOptions) error {
	resp, err := c.do(ctx, http.MethodPut, blobPath(key), http.StatusCreated, func(req *http.Request) {
		objects.SetBody(req, content.Size(), func() io.Reader { return io.NewSectionReader(content, 0, content.Size()) })
		req.Header.Set("X-Ms-Blob-Type", "BlockBlob")
		req.Header.Set("Content-Type", opts.ContentType)
		req.Header.Set("Content-Md5", opts.MD5)
		if opts.Writer != "" {
			req.Header.Set(writerHeader, opts.Writer)
		}
		if opts.IfAbsent {
			req.Header.Set("If-None-Match", "*")
		} else if opts.IfVersion != "" {
			req.Header.Set("If-Match", opts.IfVersion)
		}
	})
	if err == nil {
		_ = resp.Body.Close()
	}
	return err
}

// Delete implements [objects.Service]. It also deletes the blob's snapshots, which would otherwise
// make the request fail.
func (c *Container) Delete(ctx context.Context, key string) error {
	resp, err := c.do(ctx, http.MethodDelete, blobPath(key), http.StatusAccepted, func(req *http.Request) {
		req.Header.Set("X-Ms-Delete-Snapshots", "include")
	})
	if err == nil {
		_ = resp.Body.Close()
	}
	return err
}

// List implements [objects.Service].
func (c *Container) List(ctx context.Context, prefix string) iter.Seq2[objects.Attrs, error] {
	return objects.Pages(ctx, func(marker string) ([]objects.Attrs, string, error) {
		query := url.Values{"restype": {"container"}, "comp": {"list"}, "maxresults": {"1000"}}
		for name, value := range map[string]string{"prefix": prefix, "marker": marker} {
			if value != "" {
				query.Set(name, value)
			}
		}
		resp, err := c.do(ctx, http.MethodGet, "?"+strings.ReplaceAll(query.Encode(), "+", "%20"), http.StatusOK, nil)
		if err != nil {
			return nil, "", err
		}
		defer resp.Body.Close()
		var listing struct {
			XMLName xml.Name `xml:"EnumerationResults"`
			Blobs   []struct {
				Name     string
				Size     int64  `xml:"Properties>Content-Length"`
				Modified string `xml:"Properties>Last-Modified"`
				Type     string `xml:"Properties>ResourceType"`
			} `xml:"Blobs>Blob"`
			NextMarker string
		}
		if err := xml.NewDecoder(io.LimitReader(resp.Body, objects.MaxDocument)).Decode(&listing); err != nil {
			return nil, "", c.client.Wrap(fmt.Errorf("reading a listing: %w", err))
		}
		var page []objects.Attrs
		for _, blob := range listing.Blobs {
			if blob.Type != "directory" { // listed by accounts with a hierarchical namespace
				modified, _ := http.ParseTime(blob.Modified)
				page = append(page, objects.Attrs{Key: blob.Name, Size: blob.Size, Modified: modified})
			}
		}
		return page, listing.NextMarker, nil
	})
}
