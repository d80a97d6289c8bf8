package main

// releaseName returns the version by which the figures name a release, as listed in docs/reference/versioning.md. It
// returns a commit that is missing here unchanged, so that no figure gets the name of another release.
func releaseName(commit string) string {
	switch commit {
	case "b93cd91c":
		return "0.4"
	case "ee8c4b46":
		return "0.5"
	case "748c820b":
		return "0.6"
	case "0171b5ee":
		return "0.7"
	}
	return commit
}
