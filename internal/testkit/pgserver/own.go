package pgserver

import "context"

// Temporary returns a source that starts a temporary server from installed binaries. Closing the handle stops the
// server and removes its data.
func Own(opts Options) Source {
	return Source{Name: "temporary server", Open: func(ctx context.Context) (Handle, error) {
		s, err := start(ctx, opts)
		if err != nil {
			return Handle{}, err
		}
		return Handle{URL: s.URL(), Detail: s.Detail(), Close: s.Close}, nil
	}}
}
