package privileges

// The functions are listed by name, because the store's schema may also hold those of the application. A test compares
// both lists with the migrations.

// closedFunctions are the functions that the migrations revoke from PUBLIC. Most run with their owner's rights.
var closedFunctions = []string{
	"check_tenant_return", "declare_lost", "delete_streams", "drop_cleaned", "enable_tenants", "erase_all_copies",
	"erase_copies", "erase_reports", "erase_tags", "fence_projection", "finish_subscriber", "first_not_passed",
	"follow_range", "guard_tags", "note_tenant_change", "prepare_subscriber", "publish_store", "purge_inboxes",
	"purge_tenant_commands", "purge_tenant_letters", "purge_tenant_sagas", "queue_inline", "raise_cleaned",
	"refuse_known_key", "refuse_older_programs", "register_position", "remove_tenant", "reopen_command",
	"resume_tenant_timers", "sequence_behind", "start_deletion", "track_inline", "turn_outcomes",
}

// openFunctions are the functions that the migrations grant to PUBLIC. They run with their caller's rights.
var openFunctions = []string{
	"admit_message", "attachments", "compared", "confine_handlers", "copy_grants", "copy_indexes", "deletion_subject",
	"digest_spellings", "drop_version_schema", "ensure_timeline", "export_tenant_sagas", "follow", "former_digests",
	"guard_inline", "has_own_policy", "heading", "import_tenant_rows", "import_tenant_sagas", "index_definitions",
	"inherit", "is_deleted", "is_digest", "is_generated", "key_holders", "lagging_identities", "last_drawn", "log_end",
	"made_by_hand", "obey_row_security", "point_view", "position_deleted", "position_lost", "projection_ddl",
	"publish_table", "recalled", "refuse_dependents", "refuse_other_tenant", "refuse_tenant", "release_all_key",
	"remembered", "replace_digests", "reprint", "require_complete", "require_history", "require_row_security",
	"require_tenant", "restrict_to_tenant", "retarget", "role_name", "saga_target_key", "secure_views", "segments_of",
	"sequence_target", "serves_tenants", "spellings", "sql_views", "start_timeline", "tagging_lock", "target_key",
	"tenant_command_work", "tenant_of", "tenant_ranges", "tenant_saga_work", "tenant_state", "undeclared", "views_on",
	"wal_timeline", "window_ddl",
}
