package proxyclient

import "net/url"

// URLs returns the HTTP and HTTPS proxies of a GOPROXY list that the go command can reach, in order.
func URLs(goproxy string) (urls []*url.URL) {
	for _, p := range parseList(goproxy) {
		if p.url == nil {
			break
		}
		if p.url.Scheme != "file" {
			urls = append(urls, p.url)
		}
	}
	return urls
}
