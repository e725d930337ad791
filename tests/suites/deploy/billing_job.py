"""Shell scripts that set up a nightly job with a fenced table, its own database role and its own principal."""

CREATE_JOB = """
export PGHOST=db.example.com PGDATABASE=shop PGUSER=postgres
password=$(cat /proc/sys/kernel/random/uuid)
psql -v ON_ERROR_STOP=1 --single-transaction -f - <<< "
    CREATE ROLE billing LOGIN PASSWORD '$password';
    CREATE TABLE invoices (number int);
    ALTER TABLE invoices OWNER TO billing;" &&
    mkdir -m 700 billing &&
    echo "export PGHOST=$PGHOST PGDATABASE=$PGDATABASE PGUSER=billing PGPASSWORD=$password" > billing/env
cat > billing/bill.sh << 'END'
set -e
last=$(psql -Atc 'SELECT coalesce(max(number), 0) FROM invoices')
echo "read $last"
sleep 2
psql -qc "INSERT INTO invoices VALUES ($last + 1)"
END
"""

FENCE = """
palisade fence protect invoices --lock billing --role billing
(. billing/env && palisade drill billing --fence postgres --when read -- sh billing/bill.sh)
"""

WRITE_COMMAND = """
palisade access add billing 'acquire billing' --save billing/context.json
cat > billing/run.sh << 'END'
set -e
cd /opt/billing
. ./env
export PALISADE_CONTEXT=/opt/billing/context.json
exec palisade --quiet lock billing --schedule '30 4 * * *' --skip-overtaken --wait 12h --fence postgres -- sh bill.sh
END
"""

INSTALL_JOB = """
useradd --system billing
mv billing /opt/ && chown -R billing /opt/billing && chmod 700 /opt/billing
echo '30 4 * * * billing sh /opt/billing/run.sh' > /etc/cron.d/billing
"""

RUN_JOB = """
runuser -u billing -- sh /opt/billing/run.sh
palisade jobs
"""
