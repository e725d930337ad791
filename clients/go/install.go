// This file installs the files in the folder sql.

package palisade

import (
	"context"
	"database/sql"
	"embed"
	"strings"

	"palisade.example/palisade/internal/bridge"
)

//go:embed sql/*.sql
var schemas embed.FS

// Schema returns the SQL that [Fence.Install] runs, for your own migrations. That of MySQL uses DELIMITER.
func (f *Fence) Schema() string {
	schema, _ := schemas.ReadFile("sql/" + string(f.store) + ".sql")
	return string(schema)
}

// Install creates the high-water marks and their functions. Call it when you set up the database, and after
// an upgrade of Palisade. It keeps existing marks.
func (f *Fence) Install(ctx context.Context, pool *sql.DB) error {
	ctx = outsideBlocks(ctx)
	conn, err := pool.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	if f.store == sqlite {
		return installSQLite(ctx, pooledLink{conn}, f.Schema())
	}
	return execAll(ctx, conn, f.installation()...)
}

func (f *Fence) installation() []string {
	if f.store != mysql {
		return []string{f.Schema()}
	}
	_, body, _ := strings.Cut(f.Schema(), "DELIMITER //")
	statements := strings.Split(body, "//\n")
	return statements[:len(statements)-1]
}

func installSQLite(ctx context.Context, conn bridge.Link, schema string) error {
	defer rollBack(conn)
	if err := execAll(ctx, conn, "BEGIN IMMEDIATE"); err != nil {
		return err
	}
	if count, err := conn.QueryText(ctx, "SELECT count(*) FROM sqlite_master WHERE name = 'palisade_marks'"); count != "0" {
		return err
	}
	return execAll(ctx, conn, schema, "COMMIT")
}
