from sqlalchemy import column, create_engine, func, select, table, update
from sqlalchemy.orm import Session

orders = table("orders", column("run"))
with Session(create_engine("postgresql+psycopg2://")) as session, session.begin():
    run = session.scalar(select(func.nextval("runs")))
    print("ready", flush=True)
    session.execute(select(func.wait_for_second_run()))
    session.execute(update(orders).values(run=run))
