// Package history queries the files of App.ExportHistory with DuckDB, using the statements of their guide. Without
// -short, it also copies them through the S3 interface of SeaweedFS with rclone. SeaweedFS listens on 127.0.0.1.
//
// The three programs come from conda-forge; see CONTRIBUTING.md.
package history
