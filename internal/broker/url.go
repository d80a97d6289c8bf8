package broker

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// ParseURL parses the URL of one server. The first scheme is the default. Errors never quote the URL, because it may
// contain a password.
func ParseURL(text string, schemes ...string) (*url.URL, error) {
	if !strings.Contains(text, "://") {
		text = schemes[0] + "://" + strings.TrimSpace(text)
	}
	u, err := url.Parse(strings.TrimSpace(text))
	// An @ after the host means that part of the password was parsed as the host.
	if err != nil || u.Host == "" || !slices.Contains(schemes, u.Scheme) || strings.Contains(u.EscapedPath()+u.RawQuery+u.Fragment, "@") {
		return nil, fmt.Errorf("invalid URL: use scheme://user:password@host:port with the scheme %s, and percent-encode special characters",
			strings.Join(schemes, " or "))
	}
	return u, nil
}
