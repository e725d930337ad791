package palisade;

/** Code generated from clients/statement-rules.txt by scripts/statement-rules.py. DO NOT EDIT. */
final class SqlRules {
    static final SqlRule[] ALL = {
        new SqlRule("mysql", "refused", "^.*/\\*! "),
        new SqlRule("postgres", "refused", "^(PREPARE TRANSACTION|(COMMIT|ROLLBACK) PREPARED) "),
        new SqlRule("mysql", "begin", "^BEGIN( WORK)? $"),
        new SqlRule("postgres,sqlite", "begin", "^BEGIN "),
        new SqlRule("postgres,mysql", "begin", "^START TRANSACTION "),
        new SqlRule("mysql", "refused", "^(END|ABORT) "),
        new SqlRule("postgres,mysql,sqlite", "undo", "^ROLLBACK (.* )?TO "),
        new SqlRule("postgres,mysql,sqlite", "chain", "^(COMMIT|END|ROLLBACK|ABORT) (.* )?AND CHAIN "),
        new SqlRule("postgres,mysql,sqlite", "end", "^(COMMIT|END|ROLLBACK|ABORT) "),
        new SqlRule("postgres,mysql,sqlite", "savepoint", "^(SAVEPOINT|RELEASE) "),
        new SqlRule("postgres", "work", "^\\{ (CALL|\\?) "),
        new SqlRule("postgres,mysql,sqlite", "refused", "^\\{ "),
        new SqlRule("postgres", "setting", "^(SET|SHOW|RESET|DISCARD) "),
        new SqlRule("postgres", "maintenance", "^(VACUUM|REINDEX|CLUSTER|(CREATE|CREATE UNIQUE|DROP) INDEX CONCURRENTLY) "),
        new SqlRule("postgres", "maintenance", "^(ALTER SYSTEM|CREATE DATABASE|(CREATE|DROP) TABLESPACE|ALTER DATABASE .* TABLESPACE) "),
        new SqlRule("postgres", "refused", "^(DROP DATABASE|ALTER TABLE .* DETACH PARTITION .* CONCURRENTLY) "),
        new SqlRule("postgres", "work", "^[^ ]+ "),
        new SqlRule("mysql", "refused", "^SET (STATEMENT|RESOURCE GROUP|(.* , )?(PASSWORD|DEFAULT ROLE)) "),
        new SqlRule("mysql", "refused", "^SET (.* )?'?(AUTOCOMMIT|COMPLETION_TYPE) [=:] "),
        new SqlRule("mysql", "work", "^(SET|SHOW) (.* )?\\( "),
        new SqlRule("mysql", "setting", "^(SET|SHOW) "),
        new SqlRule("mysql", "work", "^(SELECT|INSERT|UPDATE|DELETE|REPLACE|WITH|VALUES|TABLE|DO|EXPLAIN|DESCRIBE|DESC|\\() "),
        new SqlRule("mysql", "work", "^(LOAD (DATA|XML)|(CREATE|DROP) TEMPORARY TABLE|CHECKSUM TABLE) "),
        new SqlRule("mysql", "maintenance", "^(ANALYZE|OPTIMIZE|CHECK) (LOCAL |NO_WRITE_TO_BINLOG )?TABLES? "),
        new SqlRule("mysql", "maintenance", "^(CREATE (UNIQUE |FULLTEXT |SPATIAL )?|DROP )INDEX "),
        new SqlRule("mysql", "refused", "^[^ ]+ "),
        new SqlRule("sqlite", "work", "^PRAGMA (.* \\. )?'?(USER_VERSION|APPLICATION_ID|SCHEMA_VERSION|INCREMENTAL_VACUUM|OPTIMIZE) "),
        new SqlRule("sqlite", "setting", "^PRAGMA "),
        new SqlRule("sqlite", "maintenance", "^(VACUUM|ATTACH|DETACH) "),
        new SqlRule("sqlite", "refused", "^RESTORE "),
        new SqlRule("sqlite", "work", "^[^ ]+ "),
        new SqlRule("postgres,mysql,sqlite", "ordinary", "^(SELECT|INSERT|UPDATE|DELETE|WITH) "),
        new SqlRule("postgres", "body", "^CREATE (OR REPLACE )?(FUNCTION|PROCEDURE) .* BEGIN ATOMIC (SELECT|INSERT|UPDATE|DELETE|MERGE|WITH|RETURN) "),
        new SqlRule("sqlite", "body", "^CREATE (TEMP |TEMPORARY )?TRIGGER "),
        new SqlRule("postgres", "alone", "^(.* )?'?TRANSACTION_READ_ONLY "),
        new SqlRule("sqlite", "alone", "^PRAGMA (.* )?'?QUERY_ONLY "),
        new SqlRule("mysql", "alone", "^(ANALYZE|OPTIMIZE|CHECK|(CREATE|DROP) ([A-Z]+ )?INDEX) "),
    };

    private SqlRules() {}
}
