//! Tests of the checker with correct histories, wrong ones, and ones that are wrong in subtle ways.

#![allow(unreachable_pub)]

mod build;
mod generate;
mod independent;

mod maps;
mod program;
mod property;
mod speed;
mod subtle;
mod transactions;
mod versioned;
