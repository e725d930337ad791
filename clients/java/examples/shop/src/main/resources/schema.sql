CREATE TABLE IF NOT EXISTS orders (id serial PRIMARY KEY, item text);
CREATE TABLE IF NOT EXISTS invoices (id serial, order_id int);
