// Package history queries the files of App.ExportHistory with DuckDB, using the statements of their guide. Without
// -short, it also reads them with Spark, and copies them through the S3 interface of SeaweedFS with rclone. Spark and
// SeaweedFS listen on 127.0.0.1.
//
// The four programs come from conda-forge; see CONTRIBUTING.md.
package history
