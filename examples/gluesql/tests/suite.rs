//! GlueSQL's tests for a storage with transactions and `ALTER TABLE`.

use gluesql_core::prelude::Glue;
use gluesql_test_suite::*;
use quorate_gluesql_example::QuorateStorage;

struct QuorateTester(Glue<QuorateStorage>);

impl Tester<QuorateStorage> for QuorateTester {
    fn new(_namespace: &str) -> QuorateTester {
        QuorateTester(Glue::new(QuorateStorage::new(quorate::Store::temporary().unwrap())))
    }

    fn get_glue(&mut self) -> &mut Glue<QuorateStorage> {
        &mut self.0
    }
}

generate_store_tests!(test, QuorateTester);
generate_alter_table_tests!(test, QuorateTester);
generate_transaction_tests!(test, QuorateTester);
generate_transaction_alter_table_tests!(test, QuorateTester);
