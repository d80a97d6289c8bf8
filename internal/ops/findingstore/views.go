package findingstore

import (
	"context"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

const (
	viewDiffers   = "view-differs-from-replay"
	viewReordered = "view-depends-on-order"
)

// record is the stored form of a finding.
type record struct {
	finding.Finding
	// Build identifies the rows that a finding of a view describes. The finding ends with them, even if the program that
	// recorded it never runs again.
	Build string `json:"build,omitempty"`
}

// currentBuild returns the present value of [record.Build]. It sends no statement for other findings.
func currentBuild(ctx context.Context, db pgsql.DB, schema string, f finding.Finding) (string, error) {
	if f.Code != viewDiffers && f.Code != viewReordered {
		return "", nil
	}
	builds, err := versions.List(ctx, db, schema, f.Subject)
	if active, ok := versions.ActiveOf(builds); ok {
		return active.Generation.String(), nil
	}
	return "", err
}

// listed is a stored finding with its [record.Build].
type listed struct {
	Stored
	build string
}

// withoutRebuilt omits the findings of views that have since been rebuilt, replaced by another version or dropped.
func withoutRebuilt(ctx context.Context, db pgsql.DB, schema string, all []listed) ([]Stored, error) {
	list := make([]Stored, 0, len(all))
	for _, f := range all {
		if f.build != "" {
			build, err := currentBuild(ctx, db, schema, f.Finding)
			if err != nil && !pgsql.Is(err, pgsql.InsufficientPrivilege) {
				return nil, err
			} else if err == nil && build != f.build {
				continue
			}
		}
		list = append(list, f.Stored)
	}
	return list, nil
}
