-- A revision is at least the time of its commit in microseconds. So a database that has lost
-- writes, in a failover or a restore, never gives their revisions to other writes.
CREATE FUNCTION muster_clock() RETURNS bigint LANGUAGE sql
AS 'SELECT (extract(epoch FROM clock_timestamp()) * 1000000)::bigint';

-- One row. Every commit locks it, which puts the log in commit order.
CREATE TABLE muster_store (
    only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    schema_version integer NOT NULL,
    revision bigint NOT NULL,
    -- The log has every write after this revision.
    compacted bigint NOT NULL
);
INSERT INTO muster_store SELECT true, 0, now, now FROM muster_clock() AS now;

-- Recent writes, and the last write of every object.
CREATE TABLE muster_log (
    revision bigint PRIMARY KEY,
    -- The revision of the same object that this one replaces.
    previous bigint,
    resource text NOT NULL,
    removed boolean NOT NULL,
    -- JSON without metadata.resourceVersion.
    object bytea NOT NULL
);

-- The current revision of every object.
CREATE TABLE muster_objects (
    resource text COLLATE "C",
    namespace text COLLATE "C",
    name text COLLATE "C",
    revision bigint NOT NULL,
    deleting boolean NOT NULL,
    PRIMARY KEY (resource, namespace, name)
) WITH (fillfactor = 80);

-- Where the server has it, LZ4 is several times as fast as the default.
DO $$ BEGIN
    EXECUTE 'ALTER TABLE muster_log ALTER object SET COMPRESSION lz4';
EXCEPTION WHEN feature_not_supported OR syntax_error THEN
END $$;
